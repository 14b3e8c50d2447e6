"""Prints the table of bench/growth.sh, and exits with 1 if a row exceeds a limit."""

import os
import re
import sys
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import refusals
from calls import CALLS, EDITIONS
from count import BenchmarkError, Build, Counts, Row, count, time_batches

# Linear growth gives a factor of at most 10.
MAX_GROWTH = 20
MAX_SLOWDOWN = 2
# The portable edition looks for long numbers in JSON from 1 kB on, and 1.16 did so from 64 kB on.
JSON_BASELINE, MAX_JSON_SLOWDOWN = "05551125", 3

BATCHES = "Python's handle() without polling"


def choose(edition: str, pattern: str) -> list[Row]:
    """The edition's rows that match the pattern."""
    rows = [Row(call, each) for call in CALLS if edition in call.editions for each in call.inputs]
    return [
        row for row in rows if re.search(pattern, f"{edition} {row.call.name} {row.input.name}")
    ]


def max_slowdown(edition: str, row: Row) -> int:
    """How many times the baseline's cost is too much."""
    is_json = edition == "portable" and row.input.type == "jsonb"
    checks_more = is_json and os.environ["BASELINE"] == JSON_BASELINE
    return MAX_JSON_SLOWDOWN if checks_more else MAX_SLOWDOWN


def compare(
    label: str, now: tuple[int, int], before: tuple[int, int] | None, limit: int
) -> list[str]:
    """Prints a row from the instructions for its two inputs, and returns its faults."""
    faults = []
    growth = now[1] / now[0]
    if growth > MAX_GROWTH:
        faults.append(f"ten times the input costs {growth:.1f} times as much")
    cells = [label, f"{now[0] / 1e6:.2f}", f"{now[1] / 1e6:.2f}", f"{growth:.1f}"]
    if before is None:
        cells += ["new", "new"]
    else:
        ratios = [ours / theirs for ours, theirs in zip(now, before, strict=True)]
        cells += [f"{ratio:.2f}" for ratio in ratios]
        if max(ratios) >= limit:
            faults.append(f"it costs {max(ratios):.1f} times what it did")
    print("|", " | ".join(cells), "|", flush=True)
    return faults


def report(
    edition: str, rows: list[Row], ours: Future[Counts], theirs: Future[Counts]
) -> list[str]:
    """Prints an edition's rows, and returns their faults."""
    (now, subjects), (before, _) = ours.result(), theirs.result()
    unlisted = subjects - {call.function for call in CALLS}
    faults = [
        f"{edition} {name}: it has no row in bench/growth/calls.py" for name in sorted(unlisted)
    ]
    for row in rows:
        name = f"{edition} {row.call.name} ({row.input.name})"
        if row not in now:
            faults.append(f"{name}: there is no such call")
            continue
        label = f"{edition} | {row.call.name} | {row.input.name}"
        found = compare(label, now[row], before.get(row), max_slowdown(edition, row))
        faults += [f"{name}: {fault}" for fault in found]
    return faults


def report_instructions(build: Build, chosen: dict[str, list[Row]]) -> list[str]:
    """Prints the table of the calls, and returns its faults."""
    print("The large input is ten times the ordinary one.")
    print("The counts are millions of instructions, and the ratios are to", end=" ")
    print(f"`{os.environ['BASELINE']}`.\n")
    print("| Edition | Call | Input | Ordinary | Large | Growth | Ratio, ordinary | Ratio, large |")
    print("|---|---|---|--:|--:|--:|--:|--:|", flush=True)
    builds = [build, Build(Path(os.environ["BASELINE_BUILD"]))]
    with ThreadPoolExecutor(4) as pool:
        runs = {
            edition: [pool.submit(count, each, edition, rows) for each in builds]
            for edition, rows in chosen.items()
            if rows
        }
        return [
            fault
            for edition, run in runs.items()
            for fault in report(edition, chosen[edition], *run)
        ]


def report_refusals(build: Build, chosen: dict[str, list[refusals.Refusal]]) -> list[str]:
    """Prints the table of the refusals, and returns its faults."""
    print("\n| Edition | Refused call | Input | Memory, MB | Processor time, s |")
    print("|---|---|---|--:|--:|")
    return [
        fault
        for edition, rows in chosen.items()
        if rows
        for fault in refusals.report(build, edition, rows)
    ]


def report_batches(build: Build) -> list[str]:
    """Prints the row of Python's handle(), and returns its fault."""
    small, large = time_batches(build, "extension")
    growth = large / small
    print("\n| Call | Ordinary, s of processor time | Large | Growth |\n|---|--:|--:|--:|")
    print(f"| {BATCHES} | {small:.2f} | {large:.2f} | {growth:.1f} |")
    fault = f"{BATCHES}: ten times the input costs {growth:.1f} times as much"
    return [fault] if growth > MAX_GROWTH else []


def main() -> None:
    """Measures the rows that ONLY selects."""
    only = os.environ.get("ONLY", "")
    calls = {edition: choose(edition, only) for edition in EDITIONS}
    refused = {
        edition: [
            each
            for each in refusals.REFUSALS
            if re.search(only, f"{edition} {each.name} {each.input}")
        ]
        for edition in EDITIONS
    }
    has_batches = re.search(only, BATCHES)
    if not (any(calls.values()) or any(refused.values()) or has_batches):
        sys.exit(f"no row matches ONLY={only}")

    print("## Growth with the input\n")
    build = Build(Path(os.environ["IDEM_SANDBOX"]))
    faults = []
    try:
        if any(calls.values()):
            faults += report_instructions(build, calls)
        if any(refused.values()):
            faults += report_refusals(build, refused)
        if has_batches:
            faults += report_batches(build)
    except BenchmarkError as error:
        sys.exit(str(error))
    if faults:
        sys.exit("\n".join(f"{fault} ... FAILED" for fault in faults))


if __name__ == "__main__":
    main()
