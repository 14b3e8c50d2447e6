"""Callbacks that several tests use."""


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
