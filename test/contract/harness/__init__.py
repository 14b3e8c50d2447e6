"""What a scenario imports."""
from .catalog import scenario
from .checks import eventually, expect, require, wait_until
from .runner import Gate, Raise, StepFailed, finish

# In seconds. On a busy machine a healthy try can exceed it, so a scenario that uses it must allow
# for retries.
SHORT_LIMIT = 2

__all__ = ["SHORT_LIMIT", "Gate", "Raise", "StepFailed", "eventually", "expect", "finish",
           "require", "scenario", "wait_until"]
