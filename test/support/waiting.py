"""Assertions, and waiting for a state."""
import os
import time

TIMEOUT = int(os.environ.get("TIMEOUT") or 120)


def require(condition, complaint):
    if not condition:
        raise AssertionError(complaint)


def expect(actual, expected, what="the result"):
    require(actual == expected, f"{what} is {actual!r:.2000},\nbut should be {expected!r:.2000}")


def becomes_true(condition, timeout=TIMEOUT):
    """Polls less often as time passes, to leave the processors to what it waits for."""
    deadline, pause = time.monotonic() + timeout, 0.005
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(pause)
        pause = min(2 * pause, 0.2)
    return True


def wait_until(condition, what="the condition holds", timeout=TIMEOUT):
    require(becomes_true(condition, timeout), f"waited {timeout} s in vain until {what}")


def eventually(read, expected):
    def has_arrived():
        nonlocal actual
        actual = read()
        return actual == expected

    actual = None
    becomes_true(has_arrived)
    expect(actual, expected, f"after {TIMEOUT} s, the result")
