"""What the files in monitoring/ show of an inbox with one of each problem.

They read it as a role that is in pg_monitor and no more.
"""
import json
import os
import re
import shutil
import subprocess
import urllib.parse
import urllib.request

import pytest
import yaml
from databases import administer, connect
from programs import PYTHON
from psycopg.rows import dict_row
from settings import HERE, SANDBOX, TOP, port
from waiting import eventually, wait_until

MONITORING = TOP / "monitoring"
# Their databases. In the second, the extension is installed and no more.
EXPORTERS = {"monitoring": port("EXPORTER"), "another": port("ANOTHER_EXPORTER")}
without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def get(number, path):
    with without_proxy.open(f"http://127.0.0.1:{number}{path}", timeout=60) as answer:
        return answer.read().decode()


def is_ready(number):
    try:
        return get(number, "/-/ready")
    except OSError:
        return False


def metrics():
    """Returns the extension's, by name and by the labels other than the server and database."""
    found = {}
    for line in get(EXPORTERS["monitoring"], "/metrics").splitlines():
        if match := re.match(r"idem_inbox_(\w+)\{(.*)\} (\S+)$", line):
            labels = [value for name, value in re.findall(r'(\w+)="([^"]*)"', match[2])
                      if name not in ("server", "datname")]
            found[match[1], *labels] = float(match[3])
    return found


def ask_prometheus(path, **parameters):
    return json.loads(get(port("PROMETHEUS"),
                          f"/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))["data"]


def convert(kind):
    return yaml.safe_load(subprocess.check_output([PYTHON, MONITORING / "convert.py", kind]))


def cause_problems(inbox):
    for message in ("m-1", "m-2", "m-3", "m-1", "m-2"):
        with inbox.transaction():
            if inbox.value("SELECT idem_claim(%s, 'ledger', idem_fingerprint(%s))",
                           message, message) == "claimed":
                inbox.execute("SELECT idem_send('booked', '')")
    inbox.execute("SELECT idem_claim('m-3', 'ledger', idem_fingerprint('other'))")
    for _ in range(5):
        with inbox.transaction(force_rollback=True):
            inbox.execute("SELECT idem_claim('poison', 'ledger')")
    for statement in (
        "SELECT idem_fail('retried', 'shipping', 'timeout', 'body')",
        "SELECT idem_fail('parked', 'shipping', 'no address', 'body', retry => false)",
        "SELECT idem_receive('held', 'shipping', 'body')",
        "SELECT idem_set_key('parked', 'shipping', 'k'), idem_set_key('held', 'shipping', 'k')",
        "SELECT idem_fail(n, 'billing', 'timeout', 'body') FROM generate_series(1, 10) n",
        "UPDATE idem_letter SET first_at = first_at - interval '5 minutes'",
        "SELECT idem_begin('half-done', 'mail', lease => '0')",
        "SELECT idem_begin('half-done', 'mail')",
        "UPDATE idem_outbox SET stored_at = stored_at - interval '2 h' WHERE message_id = 'm-1'",
        "SELECT idem_pack()",
    ):
        inbox.execute(statement)
    eventually(lambda: inbox.value("SELECT idem_maintain()"), "nothing")


@pytest.fixture
def inbox(server):
    administer("CREATE ROLE exporter LOGIN IN ROLE pg_monitor")
    for name in EXPORTERS:
        administer(f"CREATE DATABASE {name}")
        with connect(dbname=name) as database:
            database.execute("CREATE EXTENSION idem_inbox")
    inbox = connect(dbname="monitoring", options="-c idem_inbox.require_finish=off")
    cause_problems(inbox)
    yield inbox
    for name in EXPORTERS:
        administer(f"DROP DATABASE {name} (FORCE)")
    administer("DROP ROLE exporter")


@pytest.fixture
def exporters(inbox, daemons):
    for name, number in EXPORTERS.items():
        source = f"postgresql://exporter@127.0.0.1:{os.environ['PGPORT']}/{name}?sslmode=disable"
        daemons.start(f"exporter-{name}", [
            "prometheus-postgres-exporter", f"--web.listen-address=127.0.0.1:{number}",
            f"--extend.query-path={MONITORING}/queries.yaml", "--disable-default-metrics",
            "--disable-settings-metrics"], number, env=dict(os.environ, DATA_SOURCE_NAME=source))


@pytest.fixture
def prometheus(exporters, daemons):
    targets = [f"127.0.0.1:{number}" for number in EXPORTERS.values()]
    (daemons.directory / "prometheus.yml").write_text(yaml.safe_dump({
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(MONITORING / "alerts.yml")],
        "scrape_configs": [{"job_name": "inbox", "static_configs": [{"targets": targets}]}]}))
    daemons.start("prometheus", [
        "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=prometheus",
        f"--web.listen-address=127.0.0.1:{port('PROMETHEUS')}"])
    wait_until(lambda: is_ready(port("PROMETHEUS")), "Prometheus is ready")


def test_the_exporter_counts_each_problem_and_names_no_message(exporters):
    expected = {
        ("consumer_claimed_total", "ledger"): 3,
        ("consumer_duplicate_total", "ledger"): 2,
        ("consumer_mismatch_total", "ledger"): 1,
        ("consumer_rolled_back_total", "ledger"): 5,
        ("consumer_claimed_total", "mail"): 1,
        ("consumer_needs_reconciliation_total", "mail"): 1,
        ("attention_records", "ledger", "mismatch"): 1,
        ("attention_records", "ledger", "unsent"): 1,
        ("attention_records", "mail", "lease ran out"): 1,
        ("attention_records", "shipping", "given up"): 2,
        ("attention_retrying", "shipping", "given up"): 1,
        ("attention_parked", "shipping", "given up"): 1,
        ("outage_messages", "billing", "letter"): 10,
        ("held_messages", "shipping"): 1,
        ("unsent_messages", "ledger"): 3,
        ("failing_messages", "ledger"): 1,
        ("failing_times_max", "ledger"): 5,
        ("step_waiting", "age", "expire"): 1,
        ("generation_rows", "idem_history_block", "previous"): 3,
        ("maintenance_interval_seconds",): 60,
        ("waiting_sessions",): 0,
    }
    found = metrics()
    assert {name: found.get(name) for name in expected} == expected
    assert found["generation_bytes", "idem_record", "current"] > 8192
    assert [label for name in found for label in name if "m-" in label or "poison" in label] == []


def test_opentelemetrys_queries_yield_the_exporters_metrics(exporters):
    reader = connect(dbname="monitoring", user="exporter", row_factory=dict_row)
    found = {}
    for query in convert("opentelemetry")["receivers"]["sqlquery/idem_inbox"]["queries"]:
        for row in reader.execute(query["sql"]):
            for metric in query["metrics"]:
                name = metric["metric_name"].removeprefix("idem_inbox_")
                labels = [row[label] for label in sorted(metric["attribute_columns"])
                          if label != "datname"]
                found[name, *labels] = row[metric["value_column"]]
    assert found.keys() == metrics().keys()
    assert found["consumer_claimed_total", "ledger"] == 3


def test_pgwatchs_preset_has_queries_with_its_columns(inbox):
    reader = connect(dbname="monitoring", user="exporter", row_factory=dict_row)
    queries = convert("pgwatch")
    assert queries["presets"]["idem_inbox"]["metrics"].keys() == queries["metrics"].keys()
    for name, metric in queries["metrics"].items():
        row = reader.row(metric["sqls"][15])
        assert row["tag_datname"] == "monitoring" and set(metric["gauges"]) <= row.keys(), name


def test_the_alerts_pass_promtools_checks():
    for command in (["check", "rules", "alerts.yml"], ["test", "rules", "alerts_test.yml"]):
        subprocess.run(["promtool", *command], cwd=MONITORING, check=True)


def test_no_rule_and_no_panel_merges_two_exporters():
    groupings = re.findall(r"\b(?:by|on) \((.*?)\)", (MONITORING / "alerts.yml").read_text())
    assert groupings and all(labels.startswith("instance, server") for labels in groupings)
    for panel in json.loads((MONITORING / "grafana.json").read_text())["panels"]:
        for target in panel["targets"]:
            assert target["expr"].count("idem_inbox_") == target["expr"].count(
                '{instance="$instance", server="$server"'), panel["title"]


def test_each_problem_raises_its_alert_and_no_other(prometheus):
    def pending():
        return {(labels["alertname"], labels.get("consumer", labels["datname"]),
                 labels.get("reason"))
                for labels in (alert["labels"] for alert in ask_prometheus("alerts")["alerts"])}

    eventually(pending, {("IdemInboxAttention", "ledger", "mismatch"),
                         ("IdemInboxAttention", "ledger", "unsent"),
                         ("IdemInboxAttention", "mail", "lease ran out"),
                         ("IdemInboxAttention", "shipping", "given up"),
                         ("IdemInboxFailuresGrowing", "billing", None),
                         ("IdemInboxMessageFails", "ledger", None),
                         ("IdemInboxNotMaintained", "another", None),
                         ("IdemInboxOutboxStalled", "ledger", None)})


def test_the_cheat_sheet_shows_each_problem_and_who_waits(inbox, exporters, daemons):
    waiters = ("idem_claim", "idem_deliver", "idem_defer", "idem_receive")
    with inbox.transaction(force_rollback=True):
        inbox.execute("SELECT idem_claim('held', 'ledger')")
        for name in waiters:
            daemons.start(name, ["psql", "-X", "-d", "monitoring", "-c",
                                 f"SELECT {name}('held', 'ledger', 'x')"])
        eventually(lambda: metrics()["waiting_sessions",], len(waiters))
        result = subprocess.run(
            ["psql", "-XAt", "-v", "ON_ERROR_STOP=1", "-U", "exporter", "-d", "monitoring",
             "-f", MONITORING / "cheatsheet.sql"], capture_output=True, text=True, check=False)
    assert (result.returncode, result.stderr) == (0, "")
    sections = re.split(r"^\d\. .*\n", result.stdout, flags=re.MULTILINE)
    for number, pattern in (
        (1, r"^mismatch\|ledger\|m-3\|.*idem_settle\('m-3', 'ledger', .*'\?'\); -- 'adopt'"),
        (1, r"^lease ran out\|mail\|half-done\|"),
        (2, r"^ledger\|poison\|5\|"),
        (3, rf"^\d+\|[^|]+\|{inbox.info.backend_pid}\|"),
        (4, r"^ledger\|3\|2\|40\.0\|5\|1\|"),
        (5, r"^idem_record\|current\|.*\|expire\|age: due in"),
    ):
        assert re.search(pattern, sections[number], re.MULTILINE)
    assert len(set(re.findall(r"^\d+", sections[3], re.MULTILINE))) == len(waiters)


def test_the_dashboard_has_grafanas_types(directory):
    program = shutil.copy(HERE / "dashboard.ts", directory)
    with open(program, "a") as file:
        dashboard = (MONITORING / "grafana.json").read_text()
        file.write(f"export const dashboard: InboxDashboard = {dashboard};")
    subprocess.run([SANDBOX / "node_modules/.bin/tsc", "--noEmit", "--strict", "--skipLibCheck",
                    "--module", "nodenext", program], cwd=directory, check=True)


def test_each_panel_of_the_dashboard_has_data(inbox, prometheus):
    """Debian has no Grafana, so this sends the queries as Grafana would."""
    variables = {"__rate_interval": "20s"}

    def ask(query):
        for name, value in variables.items():
            query = query.replace("$" + name, value)
        return [(row["metric"], row["value"][1])
                for row in ask_prometheus("query", query=query)["result"]]

    def has_data(query, legend):
        inbox.execute("SELECT idem_claim(gen_random_uuid(), 'ledger'), idem_claim('m-1', 'ledger')")
        wanted = set(re.findall(r"{{(\w+)}}", legend))
        return any(wanted <= labels.keys() and value != "NaN" for labels, value in ask(query))

    eventually(lambda: [value for _, value in ask("up")], ["1"] * len(EXPORTERS))
    dashboard = json.loads((MONITORING / "grafana.json").read_text())
    for variable in dashboard["templating"]["list"][1:]:
        metric, label = re.fullmatch(r"label_values\((.*), (\w+)\)",
                                     variable["query"]["query"]).groups()
        choices = {labels[label] for labels, _ in ask(metric)}
        assert choices, variable["label"]
        choice = variable.get("allValue", max(choices))
        if label == "instance":
            choice = f"127.0.0.1:{EXPORTERS['monitoring']}"
            assert choice in choices
        variables[variable["name"]] = choice

    for panel in dashboard["panels"]:
        for target in panel["targets"]:
            # Without the exporter there is no such zero, which would be green.
            query, _, zero = target["expr"].partition(" or ")
            if zero:
                assert [value for _, value in ask(zero)] == ["0"], panel["title"]
            wait_until(lambda query=query, target=target: has_data(query, target["legendFormat"]),
                       f'the panel "{panel["title"]}" has data for {query}')
