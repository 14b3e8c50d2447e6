"""Turns an error into the text that is stored with its message."""

LONGEST = 2000
MOST_CAUSES = 5  # a chain can be circular


def _text_of(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return "(unprintable)"


def _with_causes(error: BaseException) -> str:
    """Adds what "raise ... from" wraps, since "could not charge" may hide a 404 or a 503."""
    text = _text_of(error)
    for _ in range(MOST_CAUSES):
        # What a timeout wraps only tells where the work was interrupted.
        if error.__cause__ is None or isinstance(error, TimeoutError):
            break
        error = error.__cause__
        if (wrapped := _text_of(error)) not in text:
            text += f" ({type(error).__name__}: {wrapped})"
    return text


def describe(error: BaseException) -> str:
    """One line of ASCII, which any database and any log accepts. The inbox's views decode it."""
    text = f"{type(error).__name__}: {ascii(_with_causes(error))[1:-1][:LONGEST]}"
    if isinstance(error, BaseExceptionGroup):  # its own text says nothing about the cause
        return f"{text}: {describe(error.exceptions[0])}"
    return text
