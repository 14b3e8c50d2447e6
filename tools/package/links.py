"""Checks that the relative links of the Markdown pages in a directory lead to files."""
import re
import sys
from pathlib import Path

links = [(page, target) for page in Path(sys.argv[1]).rglob("*.md")
         for target in re.findall(r"\]\(([^):#]+)[)#]", page.read_text(encoding="utf-8"))]
broken = [f"{page}: {target}" for page, target in links if not (page.parent / target).exists()]
print(*broken, f"{len(broken)} of {len(links)} links are broken", sep="\n")
sys.exit(1 if broken or not links else 0)
