"""What went wrong, in words that tell an operator what to do next."""
from dataclasses import dataclass

import psycopg
from psycopg import errors


@dataclass
class Problem(Exception):
    status: int
    title: str
    advice: str
    detail: str = ""  # the database's own words, or a statement to run


def explain(error: psycopg.Error) -> Problem:
    said = error.diag
    detail = "\n".join(filter(None, [
        said.message_primary or str(error).strip(), said.message_detail, said.message_hint]))

    if isinstance(error, errors.LockNotAvailable | errors.DeadlockDetected
                  | errors.SerializationFailure):
        return Problem(409, "Another transaction is in the way",
                       "Usually a retry of this message is running. "
                       "Nothing was changed; try again in a moment.")
    if isinstance(error, errors.InsufficientPrivilege):
        return Problem(403, "This role lacks a grant",
                       "Nothing was changed. The inbox's owner grants access with "
                       "idem_grant(role, 'operator'), or 'monitor' for reading only.", detail)
    if isinstance(error, errors.QueryCanceled):
        return Problem(504, "The database took too long", "Nothing was changed.", detail)
    # Errors of the connection have no code, or that of a shutdown.
    if isinstance(error, psycopg.OperationalError) and (error.sqlstate or "08")[:2] in ("08", "57"):
        return Problem(503, "The database is not answering",
                       "The console reconnects with each page, so try again when the database is "
                       "back. If you were making a change, check whether it took effect.", detail)
    return Problem(400, "The database refused this", "Nothing was changed.", detail)
