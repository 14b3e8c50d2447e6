"""What a scenario imports."""
import pytest
from waiting import eventually, expect, require, wait_until

from .callbacks import Gate, Mailer, Raise, Return, StepFailed
from .provider import Provider
from .runner import expect_to_wait, finish

scenario = pytest.mark.scenario  # reach.py has its options

# In seconds. On a busy machine a healthy try can exceed it, so a scenario that uses it must allow
# for retries.
SHORT_LIMIT = 2

__all__ = ["SHORT_LIMIT", "Gate", "Mailer", "Provider", "Raise", "Return", "StepFailed",
           "eventually", "expect", "expect_to_wait", "finish", "names_option", "require",
           "scenario", "wait_until"]


def names_option(text, option):
    """Accepts any language's spelling, such as findId for find_id."""
    return option.replace("_", "") in text.replace("_", "").lower()
