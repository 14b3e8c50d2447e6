"""Assertions, and waiting for a state."""
import os
import time

TIMEOUT = int(os.environ.get("TIMEOUT") or 120)


def require(condition, complaint):
    if not condition:
        raise AssertionError(complaint)


def expect(actual, expected):
    require(actual == expected, f"got {actual!r:.400},\nbut expected {expected!r:.400}")


def eventually(read, expected):
    deadline, pause = time.monotonic() + TIMEOUT, 0.005
    while (actual := read()) != expected and time.monotonic() < deadline:
        time.sleep(pause)
        pause = min(2 * pause, 0.2)
    expect(actual, expected)


def wait_until(condition):
    eventually(lambda: bool(condition()), True)


def names_option(text, option):
    """Accepts any language's spelling, such as findId for find_id."""
    return option.replace("_", "") in text.replace("_", "").lower()
