"""Restores the line breaks that the packages escape when they store an error as one line."""
import re

# What the packages write, as idem_error_text() recognizes it.
ESCAPED_ERROR = re.compile(r"[\]\[A-Za-z0-9_.` ]+: ")
UNICODE_BREAK = re.compile(r"\\\\|(\\u000d)?\\u000a")
PYTHON_BREAK = re.compile(r"\\\\|(\\r)?\\n")
# Node.js and .NET leave backslashes alone, so the \n in their C:\new is not a line break.
NOT_FROM_PYTHON = re.compile(r"(?<!\\)\\u000a|\b[A-Z]:\\(?!\\)")


def with_line_breaks(error: str) -> str:
    """Any lines after the first were stored as they are, and so are other programs' errors."""
    first, line_break, rest = error.partition("\n")
    if not ESCAPED_ERROR.match(first):
        return error
    escape = UNICODE_BREAK if NOT_FROM_PYTHON.search(first) else PYTHON_BREAK
    first = escape.sub(lambda found: found[0] if found[0] == "\\\\" else "\n", first)
    return first + line_break + rest
