"""Input above a limit, which must be refused quickly and with little memory."""

from dataclasses import dataclass

from count import Build, installed, psql

MAX_SECONDS = 2
# A backend may grow by this much, and by the copies that PostgreSQL makes of an argument.
MAX_MEGABYTES = 40
MAX_COPIES = 5


@dataclass(frozen=True)
class Refusal:
    """A statement that must fail with 22023 or 54000.  Its $1 is the text that `value` makes."""

    name: str
    input: str
    value: str
    statement: str


NUMBERS = "'[' || repeat('1e131071,', 2000) || '1]'"
REFUSALS = [
    Refusal("idem_setup", "name of 50 MB", "repeat('c', 50000000)", "SELECT idem_setup(ARRAY[$1])"),
    Refusal("idem_fingerprint", "long numbers", NUMBERS, "SELECT idem_fingerprint($1::jsonb)"),
    Refusal("idem_dead", "long numbers", NUMBERS, "SELECT idem_dead('m', 'c', 'bug', $1::jsonb)"),
    Refusal(
        "idem_receive",
        "long numbers",
        NUMBERS,
        "SELECT idem_receive('m', 'c', 'x', jsonb_build_object('n', $1::jsonb))",
    ),
]

# Returns the error's SQLSTATE, the input's size, and what the call has added to the backend's
# peak memory and processor time.
MEASURE = r"""
CREATE FUNCTION usage(OUT megabytes numeric, OUT seconds numeric) LANGUAGE sql AS $$
    SELECT substring(pg_read_file('/proc/self/status') FROM 'VmPeak:\s*(\d+)')::numeric / 1000,
           (stat[14]::numeric + stat[15]::numeric) / 100
    FROM string_to_array(pg_read_file('/proc/self/stat'), ' ') stat
$$;
CREATE FUNCTION measure(statement text, value text,
                        OUT code text, OUT size numeric, OUT megabytes numeric, OUT seconds numeric)
LANGUAGE plpgsql AS $$
DECLARE
    earlier record := usage();
BEGIN
    BEGIN
        EXECUTE statement USING value;
    EXCEPTION WHEN OTHERS THEN
        code := SQLSTATE;
    END;
    SELECT octet_length(value) / 1e6, u.megabytes - earlier.megabytes, u.seconds - earlier.seconds
    INTO size, megabytes, seconds FROM usage() u;
END $$
"""


def report(build: Build, edition: str, refusals: list[Refusal]) -> list[str]:
    """Prints a row for each, and returns the faults."""
    faults = []
    with installed(build, edition) as directory:
        psql(directory, MEASURE)
        for each in refusals:
            # Each gets a new session, and so a new peak.
            (row,) = psql(directory, f"SELECT * FROM measure($${each.statement}$$, {each.value})")
            code, *figures = row.split("|")
            size, megabytes, seconds = map(float, figures)
            print(f"| {edition} | {each.name} | {each.input} | {megabytes:.0f} | {seconds:.2f} |")
            name = f"{edition} {each.name} ({each.input})"
            if code not in {"22023", "54000"}:
                faults.append(f"{name}: it ended with {code or 'no error'}")
            if megabytes > MAX_MEGABYTES + MAX_COPIES * size or seconds > MAX_SECONDS:
                faults.append(f"{name}: the refusal takes {megabytes:.0f} MB and {seconds} s")
    return faults
