// What Grafana's published types say of a dashboard, as strictly as they can be
// taken: with the options of the panels that this one has.
import type { Dashboard, FieldConfig, Panel } from "@grafana/schema";
import type * as stat from "@grafana/schema/dist/esm/raw/composable/stat/panelcfg/x/StatPanelCfg_types.gen";
import type * as timeseries from "@grafana/schema/dist/esm/raw/composable/timeseries/panelcfg/x/TimeSeriesPanelCfg_types.gen";

type PanelOf<Type, Options, Custom> = Omit<Panel, "type" | "options" | "fieldConfig"> & {
  type: Type;
  options: Options;
  fieldConfig: { defaults: Omit<FieldConfig, "custom"> & { custom?: Custom }; overrides: [] };
};
// JSON has the values of enums.
type Plain<T> = T extends string ? `${T}` : T extends object ? { [K in keyof T]: Plain<T[K]> } : T;

export type InboxDashboard = Plain<Omit<Dashboard, "panels"> & {
  panels: (PanelOf<"stat", stat.Options, never> | PanelOf<"timeseries", timeseries.Options, timeseries.FieldConfig>)[];
}>;
