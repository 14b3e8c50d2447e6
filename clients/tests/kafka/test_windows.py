"""A partition's window on its own, with the epochs and markers that the mock does not have.

With "--windows", a consumer's program takes scripts, and prints a line for each. The steps are:

    record OFFSET EPOCH TIME    one arrives; the inbox may have forgotten those of a time below 5
    end OFFSET                  the client reports the partition's end
    start OFFSET EPOCH          the committed offset becomes known; -1 stands for none
    settle                      the runner finishes all that it has

After each step, the program advances and fills the window, and notes what happens.
"""
import pytest

from waiting import expect, require
from world import World

SCRIPTS = {
    # Nothing happens before the committed offset is known.
    "record 7 1 9, end 8, settle": "",
    "record 7 1 9, start 7 1, settle": "run 7, commit 8 1",
    "record 7 2 9, start 7 -1, settle": "run 7, commit 8 2",
    # A new leader has replaced the records from 5 on, or has fewer.
    "record 7 2 9, start 7 1, record 5 2 9, settle": "seek, ask 5, run 5, commit 6 2",
    "record 0 1 1, start 7 1, end 5, record 5 2 1": "seek, commit 5 -1, run 5",
    "end 7, start 7 1, end 7": "seek",
    # Markers are passed, but only once all records before them are settled.
    "start 7 -1, record 7 1 9, end 20": "run 7",
    "start 7 -1, record 7 1 9, end 20, settle": "run 7, commit 20 1",
    "start 7 -1, record 7 1 9, end 9, record 9 1 9, settle": "run 7, run 9, commit 10 1",
    "end 0, start -1 -1, record 0 1 1": "run 0",
    # Rewinds. Old records past the offset are merely late.
    "start 7 -1, record 7 1 1": "run 7",
    "record 0 1 1, end 1, start 7 -1": "ask 0, error",
    "start 7 -1, record 0 1 8, record 1 1 9, record 2 1 1": "ask 0, run 0, run 1, ask 2, error",
    "start 1 -1, record 0 1 8, record 1 1 1": "ask 0, run 0, run 1",
    "start -1 -1, record 0 1 1, record 1 1 0, record 0 1 1": "ask 0, run 0, run 1, ask 0, error",
}


def test_windows_follow_epochs_and_markers(world: World) -> None:
    lines = world.ask("--windows", *SCRIPTS).splitlines()
    for (script, expected), line in zip(SCRIPTS.items(), lines, strict=True):
        expect(line, expected, script)


@pytest.mark.only("dotnet")
def test_a_seek_carries_the_epoch(world: World) -> None:
    """Only .NET needs a private member for this."""
    log = world.ask("--seek", world.cluster.address, world.name)
    require("to offset 7 (leader epoch 3)" in log, log)
    require("to offset 6 (leader epoch -1)" in log, "the public Seek() now suffices")
