import psycopg
import pytest
from cluster import TOP, Cluster, Node


@pytest.fixture(scope="session")
def nodes():
    """Preloading the inbox is optional, so only one node does it."""
    started = [Node(5001), Node(5002, preload="citus, idem_inbox"), Node(5003)]
    for node in started:
        node.rows("CREATE ROLE app LOGIN; CREATE ROLE owner LOGIN; CREATE ROLE backup LOGIN")
    return started


@pytest.fixture
def empty(nodes):
    """Citus without an inbox."""
    cluster = Cluster(nodes, "shop")
    yield cluster
    cluster.drop()


@pytest.fixture(params=["extension", "portable"])
def edition(request):
    return request.param


@pytest.fixture
def cluster(empty, edition):
    """One inbox on the coordinator, and payments on the worker. Consumers connect as app."""
    coordinator = empty.coordinator
    coordinator.rows("""
        CREATE TABLE payment (
            message text, id uuid DEFAULT gen_random_uuid(), PRIMARY KEY (message, id));
        SELECT create_distributed_table('payment', 'message');
        GRANT ALL ON payment TO app;
        GRANT CREATE ON SCHEMA public TO owner""")
    if edition == "extension":
        owner, install = "postgres", ["-c", "CREATE EXTENSION idem_inbox"]
    else:
        owner, install = "owner", ["-f", TOP / "portable/idem_inbox.sql"]
    coordinator.psql(*install, user=owner)
    assert coordinator.health()[0] == "error"
    with pytest.raises(psycopg.Error, match="not set up for Citus"):
        coordinator.rows("SELECT idem_claim('early', 'billing'), idem_complete()", user=owner)
    coordinator.rows("""SELECT idem_use_citus(), idem_use_citus(), idem_grant('app', 'consumer'),
                               idem_register('billing', owner => 'app')""", user=owner)
    assert coordinator.health()[0] == "ok"
    return empty
