"""Turns an error into the text that is stored with its message."""


def describe(error: BaseException) -> str:
    """In ASCII, because the error may quote the very bytes that PostgreSQL rejected."""
    try:
        text = str(error)
    except Exception:
        text = "(unprintable)"
    text = f"{type(error).__name__}: {ascii(text)[1:-1]:.2000}"
    if isinstance(error, BaseExceptionGroup):  # its own text says nothing about the cause
        return f"{text}: {describe(error.exceptions[0])}"
    return text
