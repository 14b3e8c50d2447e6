"""The command line, and who gets in."""
import os
import subprocess
import sys
import zipfile

import pytest
from consoles import DATABASE, SANDBOX, TOP, Client, command, value, wait_until
from manual import example, examples

DISMISSAL = {"consumer": "billing", "id": "order-1001", "entry": "letter", "action": "dismiss"}
TOKEN = "a-token-that-is-long-enough"


def run(*arguments, **environment):
    return subprocess.run(arguments, capture_output=True, text=True, cwd=SANDBOX, timeout=120,
                          env={**os.environ, **environment})


def test_the_token(operator, monitor):
    stranger = Client(operator.link)
    for token in ["", "wrong", "é", monitor.link.split("token=")[1]]:
        page = stranger.get("/", token=token)
        assert page.status == 403 and "billing" not in page.text
    for path in ["/causes", "/message", "/message/body", "/message/correct"]:
        assert stranger.get(path, **DISMISSAL, content="letter 0").status == 403

    stranger.cookie = f"idem_console_{operator.port}={monitor.cookie.split('=', 1)[1]}"
    assert stranger.get("/").status == 403

    welcome = stranger.get("/", token=operator.link.split("token=")[1])
    assert welcome.headers["Location"] == "/"
    assert "HttpOnly" in welcome.headers["Set-Cookie"]
    assert "SameSite=Lax" in welcome.headers["Set-Cookie"]


def test_the_host_header(operator):
    for host, status in [("localhost:2222", 200), ("[::1]", 200), ("other.example", 400),
                         ("localhost.example:80", 400), ("", 400)]:
        assert operator.request("GET", "/causes", {}, Host=host).status == status, host


def test_only_a_post_with_the_csrf_token_changes_anything(operator, operators_console):
    operator.get("/message/settle", **DISMISSAL, csrf=operator.csrf())
    for form in [None, {"csrf": ""}, {"csrf": operators_console.client().csrf()}]:
        assert operator.request("POST", "/message/settle", DISMISSAL, form).status == 403
    assert value("SELECT count(*) FROM idem_resolution") == 0
    assert operator.post("/message/settle", **DISMISSAL).status == 303


def test_every_response_has_the_security_policy(operator):
    for page in [operator.get("/"), operator.get("/missing"), Client(operator.link).get("/"),
                 operator.get("/message/body", **DISMISSAL, content="letter 0")]:
        policy = page.headers["Content-Security-Policy"]
        assert policy.startswith("default-src 'none';") and "frame-ancestors 'none'" in policy
        assert "script-src 'self';" in policy and "unsafe" not in policy
        assert page.headers["X-Content-Type-Options"] == "nosniff"
        assert page.headers["Cache-Control"] == "no-store"


def test_it_listens_on_loopback_only(operator):
    with open("/proc/net/tcp") as table:
        listeners = [line.split()[1] for line in table if line.split()[3] == "0A"]
    assert f"0100007F:{operator.port:04X}" in listeners


def test_a_url_a_fixed_token_and_a_proxys_host_name(start, incident):
    url = f"postgresql:///{DATABASE}?user=exporter"
    with start("nobody", url, "--allow-remote", "Console.example", PGDATABASE="other",
               IDEM_CONSOLE_TOKEN=TOKEN) as console:
        assert console.link.startswith("http://console.example:") and TOKEN not in console.link
        client = Client(console.link)
        client.get("/", token=TOKEN)
        page = client.request("GET", "/causes", {}, Host="console.example")
        assert "exporter on bookstore" in page.text


def test_refused_options():
    # These name a missing database, so that nothing listens even if a check is lost.
    for arguments, environment, complaint in [
        (["--listen", "0.0.0.0"], {"IDEM_CONSOLE_TOKEN": TOKEN}, "not a loopback address"),
        (["--listen", "0.0.0.0", "--allow-remote", "a.example"], {}, "needs a token"),
        (["--allow-remote", "a.example:80"], {"IDEM_CONSOLE_TOKEN": TOKEN}, "without a scheme"),
        ([], {"IDEM_CONSOLE_TOKEN": ""}, "at least 20 letters"),
        (["--port", "70000"], {}, "between 0 and 65535"),
        ([], {}, 'database "missing" does not exist'),
    ]:
        result = run(*command(), "dbname=missing", *arguments, **environment)
        assert result.returncode != 0 and complaint in result.stderr, result.stderr
        assert "Traceback" not in result.stderr


def test_a_port_that_is_taken(operator):
    result = run(*command(), f"dbname={DATABASE}", "--port", str(operator.port))
    assert result.returncode == 1 and "cannot listen: Address already in use" in result.stderr


def test_without_the_extra(tmp_path):
    (wheel,) = (SANDBOX / "packages").glob("*.whl")
    zipfile.ZipFile(wheel).extractall(tmp_path)
    # -S hides all installed libraries.
    python = [sys.executable, "-S", "-m", "idem_inbox", "console"]
    assert "--allow-remote" in run(*python, "--help", PYTHONPATH=str(tmp_path)).stdout
    result = run(*python, PYTHONPATH=str(tmp_path))
    assert result.returncode == 1 and "pip install './clients/python[console]'" in result.stderr


def test_make_try_with_the_manuals_sql():
    environment = {name: text for name, text in os.environ.items() if name != "IDEM_SANDBOX"}
    environment.update(SANDBOX_INSTALLS="no", PG_CONFIG="pg_config")
    command = example("docs/operations/console.md", "try")
    with subprocess.Popen(["bash", "-c", command], cwd=TOP, text=True,
                          env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT) as session:
        announcement = next(line for line in session.stdout if "http://" in line)
        client = Client(announcement.split()[-1]).log_in()
        assert "245 messages need a decision" in client.get("/").text

        print(*examples("docs/operations/console.md", "sql"), file=session.stdin, flush=True)
        wait_until(lambda: "3 messages need a decision" in client.get("/").text)
        wait_until(lambda: "took effect" in client.get(
            "/message", consumer="billing", id="order-2001").text)
        output, _ = session.communicate("\\q\n")
    assert session.returncode == 0 and "ERROR" not in output

    with pytest.raises(ConnectionRefusedError):
        client.get("/")
