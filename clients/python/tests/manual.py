"""Reads the manual's Python examples."""
import re
from pathlib import Path

DOCS = Path(__file__).parents[3] / "docs"


def examples(page):
    return re.findall("```python\n(.*?)```", (DOCS / page).read_text(), re.S)


def example(word, page="packages/python.md"):
    [code] = [each for each in examples(page) if word in each]
    return code
