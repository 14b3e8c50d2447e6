"""suite.py NAME=COMMAND...: takes these consumers through each scenario, and reports in TAP."""
import os
import shlex
import signal
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import bad_days
import behavior
import broker_only
import incidents
import windows
from cluster import Skipped
from replica import Replica
from world import World

SCENARIOS = [*bad_days.SCENARIOS, *incidents.SCENARIOS, *behavior.SCENARIOS, *windows.SCENARIOS]
if os.environ.get("KAFKA"):
    SCENARIOS += broker_only.SCENARIOS
# Only handing over and publishing differ between threads and asyncio.
ASYNCIO_SCENARIOS = [bad_days.ten_handlers_run_at_once, behavior.sending]


def run(scenario, consumer, command):
    """Returns a title, and the lines that explain the failure, if any."""
    title, started = f"{scenario.__name__}, {consumer}", time.monotonic()
    with closing(World(shlex.split(command))) as world:
        try:
            scenario(world)
        except Skipped as reason:
            return f"{title} # SKIP {reason}", []
        except Exception:
            return title, [*traceback.format_exc().splitlines(), *world.describe()]
    return f"{title} ({time.monotonic() - started:.0f} s)", []


def abort(*_):
    """A frozen replica would outlive the SIGTERM that ends the sandbox."""
    Replica.kill_all()
    os._exit(1)


def main():
    signal.signal(signal.SIGTERM, abort)
    commands = dict(argument.split("=", 1) for argument in sys.argv[1:])
    words = os.environ.get("TESTS", "").split() or [""]
    cases = [(scenario, consumer, command)
             for scenario in SCENARIOS if any(word in scenario.__name__ for word in words)
             for consumer, command in commands.items()
             if consumer == "dotnet" or scenario is not windows.a_seek_carries_the_epoch
             if consumer == "python"
             or scenario is not behavior.the_relay_command_keeps_a_key_in_order
             if consumer != "asyncio" or scenario in ASYNCIO_SCENARIOS or "CONSUMERS" in os.environ]
    jobs = 1 if os.environ.get("KAFKA_CONTROL") else int(os.environ.get("JOBS", 10))
    with ThreadPoolExecutor(jobs) as threads:
        results = threads.map(lambda case: run(*case), cases)
        for number, (title, explanation) in enumerate(results, 1):
            print("not ok" if explanation else "ok", number, "-", title)
            for line in explanation:
                print("#  ", line[:500])


main()
