"""What a scenario imports."""
from .callbacks import Gate, Mailer, Raise, StepFailed
from .catalog import scenario
from .checks import eventually, expect, names_option, require, wait_until
from .runner import expect_to_wait, finish

# In seconds. On a busy machine a healthy try can exceed it, so a scenario that uses it must allow
# for retries.
SHORT_LIMIT = 2

__all__ = ["SHORT_LIMIT", "Gate", "Mailer", "Raise", "StepFailed", "eventually", "expect",
           "expect_to_wait", "finish", "names_option", "require", "scenario", "wait_until"]
