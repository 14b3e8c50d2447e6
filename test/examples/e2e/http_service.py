"""An example's HTTP server that takes an Idempotency-Key, as its clients see it."""
import collections
import http.client
import json
from concurrent.futures import ThreadPoolExecutor

from daemons import await_port
from settings import port
from waiting import wait_until

Answer = collections.namedtuple("Answer", "status location content_type retry_after body")


def post(key, order, account="7", path="/orders"):
    connection = http.client.HTTPConnection("127.0.0.1", port("HTTP"), timeout=60)
    headers = {"X-Account": account, "Content-Type": "application/json"}
    if key is not None:
        headers["Idempotency-Key"] = key
    body = order if isinstance(order, (str, bytes)) else json.dumps(order)
    connection.request("POST", path, body, headers)
    response = connection.getresponse()
    try:
        text = response.read().decode()
    except ConnectionResetError:
        # A server that refuses the headers closes the connection without reading the body.
        if response.status // 100 != 4:
            raise
        text = ""
    return Answer(response.status,
                  *map(response.getheader, ("Location", "Content-Type", "Retry-After")), text)


class Copies:
    """Copies of a request, which are sent at once."""

    def __init__(self, count, *request, **options):
        def send():
            try:
                return post(*request, **options)
            except (OSError, http.client.HTTPException):
                return None

        threads = ThreadPoolExecutor(count)
        self._requests = [threads.submit(send) for _ in range(count)]
        threads.shutdown(wait=False)

    def await_answers(self, count=None):
        """Returns those that have arrived, and None for a broken connection. By default, all."""
        def arrived():
            return [request.result() for request in self._requests if request.done()]

        wait_until(lambda: len(arrived()) >= (count or len(self._requests)), "they are answered")
        return arrived()

    def statuses(self):
        return sorted(answer.status for answer in self.await_answers())


def restart(service):
    service.start()
    await_port(port("HTTP"))
