"""submit(): takes a message's place in the order now, and handles it in the background."""
import asyncio
from concurrent.futures import CancelledError, Future
from contextvars import copy_context

from ..messages.types import Message
from ..runtime.tasks import start_task
from ..runtime.threads import run_blocking
from .lifecycle import Lifecycle


def submit_to_thread(lifecycle: Lifecycle, message: Message) -> Future[None]:
    """A message gets a thread only in its turn, and can be cancelled until then."""
    future: Future[None] = Future()
    deliveries, context = lifecycle.deliveries, copy_context()
    try:
        delivery = lifecycle.prepare(message, only_store=False)
    except Exception as error:
        future.set_exception(error)
        return future

    async def run() -> None:
        if not future.set_running_or_notify_cancel():
            deliveries.leave(delivery, CancelledError())
            return
        try:
            context.run(run_blocking, lifecycle.deliver(delivery))
        except Exception as error:
            future.set_exception(error)
        else:
            future.set_result(None)

    def on_turn() -> None:
        if (eviction := deliveries.eviction_of(delivery)) is None:
            lifecycle.runtime.spawn(run)
        elif future.set_running_or_notify_cancel():
            future.set_exception(eviction)

    deliveries.join(delivery, on_turn)
    return future


def submit_to_task(lifecycle: Lifecycle, message: Message) -> asyncio.Future[None]:
    loop = asyncio.get_running_loop()
    try:
        delivery = lifecycle.prepare(message, only_store=False)
    except Exception as error:
        refused: asyncio.Future[None] = loop.create_future()
        refused.set_exception(error)
        return refused

    def leave_if_cancelled(ended: asyncio.Future[None]) -> None:
        if ended.cancelled():  # perhaps before its first step, so that it could not leave
            lifecycle.deliveries.leave(delivery, asyncio.CancelledError())

    lifecycle.deliveries.join(delivery)
    task = start_task(lifecycle.deliver(delivery))
    task.add_done_callback(leave_if_cancelled)
    return task
