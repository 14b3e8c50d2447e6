"""Counts the instructions of each row's statement, in one edition of one build."""

import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from calls import Call
from inputs import NESTING, Input

SCALE = int(os.environ.get("SCALE") or 1)

# require_finish is on by default, but not in a baseline before 2.0.
SETTINGS = """
listen_addresses = ''
shared_preload_libraries = 'idem_inbox'
idem_inbox.worker = off
idem_inbox.require_finish = on
idem_inbox.max_result = '16MB'
shared_buffers = 256MB
autovacuum = off
fsync = off
jit = off
"""

# The public functions and views that need a row.
SUBJECTS = r"""
SELECT proname FROM pg_proc
WHERE proname ~ '^idem_' AND obj_description(oid, 'pg_proc') !~ '^internal: removed'
  AND concat(pg_get_function_arguments(oid), pg_get_function_result(oid)) ~
      'json|\m(body|payload|headers|ids|message_ids|stream_positions) '
UNION
SELECT relname FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
WHERE relname ~ '^idem_' AND relkind = 'v' AND (atttypid = 'jsonb'::regtype OR attname ~ '^body')
"""

# callgrind starts and stops counting at the C functions behind these.  The inbox calls neither.
START, STOP = "SELECT pi()", "SELECT degrees(0)"
CALLGRIND = [
    "valgrind",
    "-q",
    "--tool=callgrind",
    "--dump-line=no",
    "--zero-before=dpi",
    "--dump-before=degrees",
]


class BenchmarkError(Exception):
    """A row could not be measured."""


@dataclass(frozen=True)
class Build:
    """A directory in which sandbox_build has installed the sources in its src/."""

    root: Path

    def program(self, name: str) -> str:
        """A program of the server, or its copy if sandbox_build had to relocate the server."""
        return str(next(self.root.glob(f"dest/**/bin/{name}"), name))


@dataclass(frozen=True)
class Row:
    """A call with one kind of input."""

    call: Call
    input: Input

    @property
    def sizes(self) -> tuple[int, int, int]:
        """The parts of a warm-up input, of the ordinary one, and of the large one."""
        parts = self.input.parts * (1 if self.input is NESTING else SCALE)
        return max(parts // 20, 5), parts, 10 * parts

    def fill(self, statement: str, size: int) -> str:
        """Replaces the placeholders that calls.py describes."""
        key = f"'{self.input.name} {size}'"
        values = {
            "c": f"'{self.call.name} {key[1:]}",
            "count": str(size),
            "ids": f"input_ids({key})",
        }
        if self.input.type == "jsonb":
            values |= {
                "json": f"input_json({key})",
                "printed": f"input_text({key})",
                "body": "'x'",
                "text": "'x'",
            }
        else:
            body = f"input_body({key})"
            values |= {
                "json": "NULL",
                "printed": "NULL",
                "body": body,
                "text": f"convert_from({body}, 'UTF8')",
            }
        return re.sub(r"(?<!:):([a-z]+)", lambda match: values[match[1]], statement)


# The instructions for each row's two inputs, and the functions and views that need a row.
Counts = tuple[dict[Row, tuple[int, int]], set[str]]


def _run(
    *command: str | Path, script: str = "", **options: str
) -> subprocess.CompletedProcess[str]:
    result = subprocess.run(
        command,
        input=script,
        capture_output=True,
        encoding="utf-8",
        env=os.environ | options,
        check=False,
    )
    if result.returncode != 0:
        raise BenchmarkError(f"{command[0]} failed: {result.stderr[-2000:]}")
    return result


def psql(directory: Path, script: str) -> list[str]:
    """Runs a script on the server in that directory, and returns the lines of its output."""
    return _run(
        "psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-h", directory, script=script
    ).stdout.splitlines()


@contextmanager
def _server(build: Build, directory: Path) -> Iterator[None]:
    data = directory / "data"
    _run("initdb", "-D", data, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "-N")
    with (data / "postgresql.conf").open("a") as conf:
        conf.write((build.root / "load.conf").read_text() + SETTINGS)
        conf.write(f"unix_socket_directories = '{directory}'\n")
    _run(build.program("pg_ctl"), "-D", data, "-l", directory / "log", "-w", "start")
    try:
        yield
    finally:
        _run(build.program("pg_ctl"), "-D", data, "-w", "stop")


def _install(build: Build, edition: str) -> str:
    if edition == "extension":
        return "CREATE EXTENSION idem_inbox"
    script = build.root / "src/portable/idem_inbox.sql"
    return f"\\i '{script}'\nUPDATE idem_setting SET max_result = 16777216, require_finish = true"


@contextmanager
def installed(build: Build, edition: str) -> Iterator[Path]:
    """Runs a new server with an inbox, and yields the directory of its socket."""
    with tempfile.TemporaryDirectory() as name, _server(build, Path(name)):
        psql(Path(name), _install(build, edition))
        yield Path(name)


def _prepare(rows: list[Row]) -> Iterator[str]:
    """The statements that store the inputs and what the calls need, without callgrind's delay."""
    yield (Path(__file__).parent / "tables.sql").read_text()
    inputs = {(row.input.name, size): row.input for row in rows for size in row.sizes}
    for (_, size), each in inputs.items():
        column = {"jsonb": "json", "bytea": "body", "text[]": "ids"}[each.type]
        values = f"'{each.name} {size}', '{each.make(size)}'"
        yield f"INSERT INTO input (name, {column}) VALUES ({values})"
    yield "UPDATE input SET printed = json"
    for row in rows:
        for size in row.sizes:
            yield row.fill("SELECT idem_register(:c)", size)
            yield row.fill(f"BEGIN; {row.call.stored}; COMMIT", size)
    yield "VACUUM ANALYZE"


def _measured(row: Row, size: int, stop: str) -> Iterator[str]:
    call = row.call
    # A procedure may commit by itself.
    begin, commit = ("", "") if call.statement.startswith("CALL") else ("BEGIN", "COMMIT")
    for statement in (
        begin,
        call.before,
        START,
        call.statement,
        commit,
        stop,
        call.check,
        "SELECT 1 AS end_of_run",
    ):
        if statement:
            yield row.fill(statement, size)


def _check_answers(rows: list[Row], output: str) -> None:
    runs = [(row, size) for row in rows for size in row.sizes]
    idle = []
    for (row, size), run in zip(runs, output.split('end_of_run = "1"')[:-1], strict=True):
        # A single-user server prints a row's first value as: 1: name = "value"
        answer = re.search(r'\t 1: (?!degrees)\S+ = "([^"]*)', run.partition(' 1: pi = "')[2])
        if answer is None or answer[1] in {"f", "0", "duplicate"}:
            idle.append(f"{row.call.name} did nothing for {row.input.name} of size {size}")
    if idle:
        raise BenchmarkError("\n".join(idle))


def _profile(build: Build, directory: Path, rows: list[Row]) -> dict[Row, tuple[int, int]]:
    script = []
    for row in rows:
        warm_up, small, large = row.sizes
        script += [
            *_measured(row, warm_up, ""),
            *_measured(row, small, STOP),
            *_measured(row, large, STOP),
        ]
    result = _run(
        *CALLGRIND,
        f"--callgrind-out-file={directory}/profile",
        *(build.program("postgres"), "--single", "-D", directory / "data", "postgres"),
        script="\n".join(script) + "\n",
        # With AVX or "rep movsb", the instructions of a copy would depend on the processor.
        GLIBC_TUNABLES="glibc.cpu.hwcaps=-AVX_Fast_Unaligned_Load,-ERMS,-SSSE3",
    )
    if re.search("ERROR|FATAL", result.stderr):
        raise BenchmarkError(result.stderr[:4000])
    _check_answers(rows, result.stdout)

    dumps = sorted(directory.glob("profile.*"), key=lambda path: int(path.suffix[1:]))
    counts = [
        int(re.findall(r"^summary: (\d+)", dump.read_text(), re.MULTILINE)[0]) for dump in dumps
    ]
    return dict(zip(rows, zip(counts[::2], counts[1::2], strict=True), strict=True))


def _count_together(build: Build, edition: str, rows: list[Row]) -> Counts:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        with _server(build, directory):
            psql(directory, _install(build, edition))
            subjects = set(psql(directory, SUBJECTS))
            known = set(
                psql(directory, "SELECT proname FROM pg_proc UNION SELECT relname FROM pg_class")
            )
            rows = [row for row in rows if row.call.function in known]
            psql(directory, ";\n".join(_prepare(rows)))
        return _profile(build, directory, rows), subjects


def count(build: Build, edition: str, rows: list[Row]) -> Counts:
    """Measures the rows on new servers, except those whose functions the build lacks."""
    groups = [[row for row in rows if not row.call.alone]]
    groups += [[row] for row in rows if row.call.alone]
    counts: dict[Row, tuple[int, int]] = {}
    subjects: set[str] = set()
    for group in filter(None, groups):
        found, subjects = _count_together(build, edition, group)
        counts |= found
    return counts, subjects


def time_batches(build: Build, edition: str) -> tuple[float, float]:
    """The seconds that batch.py prints."""
    here = Path(__file__).parent
    with installed(build, edition) as directory:
        small, large = _run(
            *("/usr/bin/python3", "-B", here / "batch.py", f"host={directory}"),
            PYTHONPATH=str(here.parents[1] / "clients/python/src"),
        ).stdout.split()
    return float(small), float(large)
