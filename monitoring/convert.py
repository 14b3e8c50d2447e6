#!/usr/bin/env python3
"""Makes of queries.yaml, which is for Prometheus' exporter, what others read.

    monitoring/convert.py opentelemetry    receivers of OpenTelemetry's collector
    monitoring/convert.py pgwatch          metrics and a preset of pgwatch 3
    monitoring/convert.py portable         the exporter's queries that the portable edition answers

It needs PyYAML (Debian's python3-yaml)."""
import os
import sys

import yaml


def read():
    """Of each group of metrics: its name, query, labels, and the others with their usage."""
    with open(os.path.dirname(os.path.abspath(__file__)) + "/queries.yaml", encoding="utf-8") as file:
        for name, group in yaml.safe_load(file).items():
            columns = {column: what for metric in group["metrics"] for column, what in metric.items()}
            labels = [column for column, what in columns.items() if what["usage"] == "LABEL"]
            yield name, group["query"], labels, {c: w for c, w in columns.items() if c not in labels}


def opentelemetry():
    queries = []
    for name, query, labels, values in read():
        # the receiver complains of each NULL
        columns = labels + [f"COALESCE({value}::float8, 'NaN') AS {value}" for value in values]
        queries.append({
            "sql": f"SELECT {', '.join(columns)}\nFROM ({query}) q\n",
            "metrics": [{
                "metric_name": f"{name}_{value}", "value_column": value, "value_type": "double",
                "attribute_columns": list(labels), "description": what["description"],
                **({"data_type": "sum", "monotonic": True} if what["usage"] == "COUNTER" else {}),
            } for value, what in values.items()]})
    return {"receivers": {"sqlquery/idem_inbox": {
        "driver": "postgres", "datasource": "host=localhost user=exporter dbname=bookstore sslmode=disable",
        "collection_interval": "30s", "queries": queries}}}


def pgwatch():
    metrics = {}
    for name, query, labels, values in read():
        columns = [f"{label} AS tag_{label}" for label in labels] + list(values)
        metrics[name] = {
            "sqls": {15: f"SELECT (extract(epoch FROM now()) * 1e9)::int8 AS epoch_ns, {', '.join(columns)}\n"
                         f"FROM ({query}) q\n"},
            "gauges": [value for value, what in values.items() if what["usage"] == "GAUGE"]}
    return {"metrics": metrics, "presets": {"idem_inbox": {
        "description": "an inbox: what consumers do, what needs a person, whether maintenance runs",
        "metrics": {name: 30 for name in metrics}}}}


def portable() -> dict[str, object]:
    with open(os.path.dirname(os.path.abspath(__file__)) + "/queries.yaml", encoding="utf-8") as file:
        groups = yaml.safe_load(file)
    names = ("idem_inbox_waiting", "idem_inbox_attention", "idem_inbox_outage", "idem_inbox_held",
             "idem_inbox_unsent", "idem_inbox_health")
    return {name: groups[name] for name in names}


if len(sys.argv) != 2 or sys.argv[1] not in ("opentelemetry", "pgwatch", "portable"):
    sys.exit(__doc__)
# queries as they are written, not as one line
yaml.SafeDumper.add_representer(str, lambda dumper, text: dumper.represent_scalar(
    "tag:yaml.org,2002:str", text, style="|" if "\n" in text else None))
yaml.safe_dump(globals()[sys.argv[1]](), sys.stdout, sort_keys=False, width=1000)
