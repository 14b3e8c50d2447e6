"""A pooler may send a SELECT to a replica unless it is in a transaction."""
import re


def check_maintenance_job(database, server, consumer, run_job):
    """On the starter, the job removes two batches, and each call has its own BEGIN and COMMIT."""
    database.execute(
        """INSERT INTO inbox.processed
           SELECT %s, n, now() - interval '1 year' FROM generate_series(1, 10001) n""", [consumer])
    database.execute(f"ALTER DATABASE {database.info.dbname} SET log_statement = 'all'")
    earlier = server.log.stat().st_size
    run_job()
    statements = re.findall(r"(?m)LOG: +(?:statement|execute .*?): (BEGIN|COMMIT|SELECT inbox)",
                            server.log.read_bytes()[earlier:].decode())
    assert database.value("SELECT count(*) FROM inbox.processed") == 0
    calls = statements.count("SELECT inbox")
    assert calls >= 2
    assert statements[-3 * calls:] == ["BEGIN", "SELECT inbox", "COMMIT"] * calls
