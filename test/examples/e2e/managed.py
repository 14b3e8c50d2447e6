"""For web applications on a managed server, whose role owns the database but is no superuser."""
import http.client
from contextlib import closing

from settings import port


def hand_over(database):
    """Creates the role, which is named after the database, and returns that name."""
    name = database.info.dbname
    database.execute(f"CREATE ROLE {name} LOGIN; ALTER DATABASE {name} OWNER TO {name}")
    return name


def request(method, path, body=None, headers=None):
    """Returns the status with which the program under test answers."""
    with closing(http.client.HTTPConnection("127.0.0.1", port("HTTP"), timeout=120)) as server:
        server.request(method, path, body, headers or {})
        return server.getresponse().status
