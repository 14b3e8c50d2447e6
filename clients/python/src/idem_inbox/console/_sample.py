"""Picks errors that differ, so that an operator notices a cause that covers two problems."""
import re

from ._database import Row

SAMPLE_SIZE = 5


def _novelty(new_words: set[str]) -> tuple[int, int]:
    """Words with digits are mostly ids, so they only break ties."""
    return sum(not re.search(r"\d", word) for word in new_words), len(new_words)


def varied(candidates: list[Row]) -> list[Row]:
    """Starts with the first, and keeps adding the error that has the most words not yet shown.

    Among a thousand "order 17 is 'gone'", a single "order 5 is 'on hold'" is thus second.
    """
    words = [{str(each.state), *re.findall(r"\w+", each.error)} for each in candidates]
    chosen: list[Row] = []
    shown: set[str] = set()
    best = 0
    while len(chosen) < SAMPLE_SIZE and candidates and words[best] - shown:
        chosen.append(candidates[best])
        shown |= words[best]
        best = max(range(len(candidates)), key=lambda index: _novelty(words[index] - shown))
    return chosen
