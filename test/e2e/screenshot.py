"""docs/monitoring.png: the dashboard as Grafana's own components draw it, after some
minutes of this and that.  Grafana itself is not to be had here."""
import json
import os
import subprocess
import time

from lib import SANDBOX, TOP

PICTURE = TOP + "/docs/monitoring.png"
SIZE = "1352,1384"
# How many a second, for a minute each, and what they do with message :id.
HOURS = [(20, 5), (60, 15), (30, 10), (40, 5)]
CLAIM = r"""
\set id random(1, 1000000000)
\set copies random(1, 12) / 12
BEGIN;
SELECT idem_claim(:id::text, 'warehouse');
SELECT pg_sleep(0.002);
COMMIT;
\if :copies
SELECT idem_claim(:id::text, 'warehouse');
\endif
"""
MAIL = r"""
\set id random(1, 1000000000)
\set dies random(1, 200) / 200
SELECT idem_begin(:id::text, 'mail', lease => '1s');
\if :dies = 0
SELECT idem_complete(:id::text, 'mail', attempt => 1);
\endif
"""
# A copy that comes while the first is at work waits.
SLOW = """
BEGIN;
SELECT idem_claim('slow at {}', 'warehouse');
SELECT pg_sleep(2);
COMMIT
"""


def load(name, script, rate):
    path = f"{SANDBOX}/{name}.sql"
    with open(path, "w", encoding="utf-8") as file:
        file.write(script)
    return subprocess.Popen(("pgbench", "-n", "-c", "4", "-R", str(rate), "-T", "60", "-f", path, "monitoring"),
                            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def happen(inbox):
    """Some minutes that look like days."""
    with open(TOP + "/test/lib/maintain.sql", encoding="utf-8") as procedures:
        inbox.execute(procedures.read())
    for claims, mails in HOURS:
        running = [load("claim", CLAIM, claims), load("mail", MAIL, mails)]
        while running[0].poll() is None:
            slow = ("psql", "-Xq", "-d", "monitoring", "-c", SLOW.format(time.time()))
            copies = [subprocess.Popen(slow, stdout=subprocess.DEVNULL) for _ in range(2)]
            for copy in copies:
                copy.wait()
            inbox.execute("CALL test.advance_clock('8 hours')")
            inbox.execute("SELECT idem_maintain()")
        for process in running:
            assert process.wait() == 0, process.args


def draw(dashboard, series):
    """SERIES: for each panel, the names and points of its series."""
    with open(SANDBOX + "/page.html", "w", encoding="utf-8") as page:
        page.write(f"""<!doctype html><meta charset="utf-8"><link rel="stylesheet" href="panels.css">
<style>* {{ box-sizing: border-box }}</style>
<body><script>var DASHBOARD = {json.dumps(dashboard)}, SERIES = {json.dumps(series)}</script>
<script src="panels.js"></script>""")
    subprocess.run((SANDBOX + "/node_modules/.bin/esbuild", TOP + "/test/e2e/panels.tsx", "--bundle", "--jsx=automatic",
                    '--define:process.env.NODE_ENV="production"', "--define:global=window", "--log-level=error",
                    f"--outfile={SANDBOX}/panels.js"), check=True)
    subprocess.run(("chromium", "--headless", "--disable-gpu", "--disable-background-networking",
                    "--disable-component-update", "--disable-sync", "--no-first-run", "--hide-scrollbars",
                    f"--user-data-dir={SANDBOX}/chromium", "--virtual-time-budget=5000", f"--window-size={SIZE}",
                    f"--screenshot={PICTURE}", f"file://{SANDBOX}/page.html"), check=True, timeout=60)
    assert os.path.getsize(PICTURE) > 50000
