"""Cuts long lists into pages."""
from flask import request

PAGE_SIZE = 50
# One row more than a page shows whether there is another.
ONE_PAGE = "LIMIT %(page_size)s + 1 OFFSET (%(page)s::bigint - 1) * %(page_size)s"


def paging() -> dict[str, int]:
    return {"page": max(request.args.get("page", 1, type=int), 1), "page_size": PAGE_SIZE}
