"""One process of a consumer, under a supervisor."""
import signal
import subprocess
import threading

from waiting import TIMEOUT, require

RESTART_DELAY = 0.2


class Replica:
    def __init__(self, command, environment, log, seconds_to_stop=TIMEOUT):
        self._command, self._environment, self.log = command, environment, log
        self._seconds_to_stop = seconds_to_stop
        self._lock = threading.RLock()  # so that no restart slips past a signal
        self._stopping = threading.Event()
        self.deaths = []  # the status of each exit that the suite did not ask for
        self.start()

    def start(self):
        self._stopping.clear()
        self._spawn()
        self._supervisor = threading.Thread(target=self._supervise, daemon=True)
        self._supervisor.start()

    @property
    def pid(self):
        return self._process.pid

    def send_signal(self, number):
        with self._lock:
            self._process.send_signal(number)

    def stop(self):
        """Sends SIGTERM, and requires an exit with status 0."""
        self._end(signal.SIGTERM)
        status = self._process.returncode
        require(status is not None, "a replica is still running long after SIGTERM")
        require(status == 0, f"a replica's status after SIGTERM is {status}")

    def kill(self):
        self._end(signal.SIGKILL)

    def _end(self, number):
        self._stopping.set()
        self.send_signal(number)
        self._supervisor.join(self._seconds_to_stop)

    def _spawn(self):
        with open(self.log, "a") as log:
            self._process = subprocess.Popen(self._command, env=self._environment,
                                             stdout=log, stderr=log)

    def _supervise(self):
        while True:
            status = self._process.wait()
            if not self._stopping.is_set():
                self.deaths.append(status)
            self._stopping.wait(RESTART_DELAY)
            with self._lock:
                if self._stopping.is_set():
                    return
                self._spawn()
