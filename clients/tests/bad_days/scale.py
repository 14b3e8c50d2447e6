"""How long and how large the days are."""
import os
from dataclasses import dataclass

DELIVERY_LIMIT = 20  # RabbitMQ 4's default for a quorum queue


@dataclass(frozen=True)
class Scale:
    """Times are in seconds. None leaves a setting at its default."""

    endpoint_outage: int
    endpoint_tries: int  # the outage also lasts until each message has been tried this often
    database_outage: int
    database_delivery_limit: int  # shrinks with the outage, or no consumer could reach it
    letters: int
    time_limit: int | None
    heartbeat: int | None
    retry_delay: float | None
    skips_sweeper_delay: bool  # the minute for which a sweeper leaves an outgoing message alone
    flow_timeout: int  # for healthy messages; at full scale, less than a handler's time limit


SCALE = {
    "quick": Scale(
        endpoint_outage=0, endpoint_tries=DELIVERY_LIMIT + 2,
        database_outage=8, database_delivery_limit=3, letters=500,
        time_limit=2, heartbeat=3, retry_delay=0.05, skips_sweeper_delay=True,
        flow_timeout=90),
    "full": Scale(
        endpoint_outage=120, endpoint_tries=2,
        database_outage=150, database_delivery_limit=DELIVERY_LIMIT, letters=20_000,
        time_limit=None, heartbeat=None, retry_delay=None, skips_sweeper_delay=False,
        flow_timeout=45),
}[os.environ.get("SCALE") or "quick"]
