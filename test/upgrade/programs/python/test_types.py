"""Import paths and signatures."""
import inspect
import pkgutil

INBOXES = ("psycopg:Inbox psycopg:AsyncInbox sqlalchemy:Inbox sqlalchemy:AsyncInbox"
           " django:Inbox").split()
RUNNERS = [name.replace("Inbox", "Runner") for name in INBOXES]
SEND = "self tx cause destination body headers=None"
INBOX_METHODS = {
    "__init__": "self database consumer schema=None fingerprint=bytes attempts=None pause=0.2"
                " max_wait=None store_dead=True publish=None retry_for=300 publish_timeout=None"
                " observe=None",
    "process": "self message handler", "process_batch": "self messages handler",
    "retry_due": "self handler limit=100", "run_due": "self handler every=5",
    "act": "self message effect was_done=None on_done=None lease=60",
    "position": "self stream", "sweep": "self older_than=60", "send": SEND,
}
RUNNER_METHODS = {
    "__init__": "self database consumer handler slots=None time_limit=60 grace=20 schema=None"
                " fingerprint=bytes publish=None publish_timeout=30 observe=None",
    "start": "self", "stop": "self", "handle": "self message", "receive": "self message",
    "send": SEND,
}
SIGNATURES = {
    **{f"{kind}.{name}": text for kind in INBOXES for name, text in INBOX_METHODS.items()},
    **{f"{kind}.{name}": text for kind in RUNNERS for name, text in RUNNER_METHODS.items()},
    "psycopg:install": "connection schema=None", "psycopg:install_sql": "schema=None",
    "psycopg:Pool.connection": "self", "psycopg:AsyncPool.connection": "self",
    "django:InstallInbox": "schema=None", "django:reset": "using=default schema=None",
    "rabbitmq:consume": "url queue handler options",
    "rabbitmq:consume_async": "url queue handler exchange= options",
}


def find(path):
    return pkgutil.resolve_name(f"idem_inbox.{path}")


def test_signatures_gain_only_optional_parameters():
    for path, text in SIGNATURES.items():
        released = text.split()
        found = [each.name if each.default is each.empty else f"{each.name}={each.default}"
                 for each in inspect.signature(find(path)).parameters.values()]
        assert found[:len(released)] == released, path
        assert all("=" in each for each in found[len(released):]), path
