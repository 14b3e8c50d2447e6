"""All that the package uses of asyncio beyond its public interface."""
import gc
from contextvars import Context
from typing import Any


def context_of(task: Any) -> Context:
    """Python 3.11 lacks get_context(), but its tasks refer to their own context first."""
    if hasattr(task, "get_context"):
        context: Context = task.get_context()
    elif hasattr(task, "_context"):  # a task that is written in Python, as under nest_asyncio
        context = task._context
    else:
        context = next((each for each in gc.get_referents(task) if isinstance(each, Context)),
                       Context())
    return context
