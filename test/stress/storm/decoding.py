"""Rebuilds the record tables from a decoding slot, as change data capture would."""
import re
from collections import Counter

from others import RECORD_TABLES
from server import Server

CHANGE = re.compile(r"table (.+?): (INSERT|UPDATE|DELETE|TRUNCATE): (.*)", re.DOTALL)
VALUE = re.compile(r"(\w+)\[[^:]+\]:('(?:[^']|'')*'|\S+)")
COLUMNS = """SELECT string_agg(format('%%I::text', attname), ', ' ORDER BY attnum)
             FROM pg_attribute WHERE attrelid = %s::regclass AND attnum > 0"""
KEY = ("consumer_id", "message_id", "segment_id", "last_hash", "part")

Row = tuple[str | None, ...]


def unquote(value: str) -> str | None:
    if value == "null":
        return None
    return value[1:-1].replace("''", "'") if value.startswith("'") else value


class Slot:
    """A test_decoding slot, created while the record tables are empty."""

    def __init__(self, server: Server, database: str, findings: list[str],
                 figures: Counter[str]) -> None:
        self.server, self.database = server, database
        self.findings, self.figures = findings, figures
        self.tables: dict[str, dict[Row, Row]] = {f"public.{name}": {} for name in RECORD_TABLES}
        server.execute("SELECT pg_create_logical_replication_slot('decoding', 'test_decoding')",
                       database)

    def apply(self, table: str, verb: str, columns: str) -> None:
        rows = self.tables[table]
        self.figures[f"decoded: {verb}"] += 1
        values = {name: unquote(value) for name, value in VALUE.findall(columns)}
        key = tuple(values.get(name) for name in KEY)
        if (table, verb) == ("public.idem_record", "INSERT"):
            self.count_override(values["received_at"], values["completed_at"])
        existed = rows.pop(key, None) is not None
        if existed == (verb == "INSERT"):
            self.findings.append(f"{self.database}: decoded {verb} of "
                                 f"{'existing' if existed else 'missing'} key {key} in {table}")
        if verb != "DELETE":
            rows[key] = tuple(values.values())

    def count_override(self, received: str | None, completed: str | None) -> None:
        """No claim inserts such a row."""
        if completed == "infinity":
            self.figures["decoded: packed records forgotten"] += 1
        elif received and completed and completed < received:
            self.figures["decoded: packed records renewed"] += 1

    def compare(self) -> None:
        """Consume the slot.  Call it only after the last crash, which would rewind it."""
        for (line,) in self.server.execute(
                """SELECT data FROM pg_logical_slot_get_changes('decoding', NULL, NULL)
                   WHERE data LIKE 'table public.idem%'""", self.database):
            tables, verb, columns = CHANGE.findall(line)[0]
            for table in self.tables.keys() & tables.split(", "):
                self.apply(table, verb, columns)
        for table, rows in self.tables.items():
            ((columns,),) = self.server.execute(COLUMNS, self.database, (table,))
            expected = set(self.server.execute(f"SELECT {columns} FROM {table}", self.database))
            actual = set(rows.values())
            self.figures["decoded: records compared"] += len(actual)
            if actual != expected:
                self.findings.append(
                    f"{self.database}: {table} as decoded lacks "
                    f"{list(expected - actual)[:3]} and adds {list(actual - expected)[:3]}")

    def drop(self) -> None:
        self.server.execute("SELECT pg_drop_replication_slot('decoding')", self.database)
