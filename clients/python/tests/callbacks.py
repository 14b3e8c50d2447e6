"""Callbacks that several tests use."""
import time


def wait_until(condition):
    """Returns the condition's first true value."""
    deadline = time.monotonic() + 60
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.01)
    return value


async def nothing(*_):
    pass


def raising(error):
    async def callback(*_):
        raise error
    return callback


def answering(answer):
    async def callback(_message):
        return answer
    return callback
