"""The relay of one sender: a dispatcher on psycopg, without effects."""
from functools import partial

from ..database.consumer import Consumer
from ..database.driver import Driver
from ..database.fork import ForkWatch
from ..hosting import startup
from ..hosting.service import Service, ServiceOptions
from ..messages.errors import UsageError, sqlstate
from ..outbox.dispatcher import Dispatcher
from ..psycopg import AsyncRelay
from .options import Options

LIMITS = ServiceOptions(time_limit=60, grace=20, publish=None, publish_timeout=30, effects=None)
AGE_SECONDS = 5  # between two measurements
REMEDIES = {
    "42883": "the inbox is older than 1.6; run ALTER EXTENSION idem_inbox UPDATE, or the portable"
             " edition's new file",
    "42501": "{error}; the relay's role needs idem_grant(role, 'consumer'), and must be a member"
             " of the role that owns the sender",
}


class SenderService(Service):
    def __init__(self, driver: Driver, sender: str, options: Options) -> None:
        super().__init__(driver, ForkWatch(options.database),
                         Consumer(sender, options.schema, "none"), LIMITS,
                         connections=1, stuck_at=1)
        self.oldest_seconds = 0.0
        self.dispatcher = Dispatcher(
            self.consumer, self._transactions, self.runtime, self.log,
            publish=partial(self.outbox.deliver, has_timeout=True),
            is_connected=lambda: not self.sources.reason(),
            destinations=options.destinations, concurrency=options.concurrency)

    def _begin_loops(self, inbox: startup.InboxFacts) -> None:
        self._activities.spawn(self.dispatcher.run)
        self._activities.spawn(partial(self._repeat, self._measure_age, AGE_SECONDS))

    async def _check_database(self) -> startup.InboxFacts:
        """A runner would register the name and wait for grants. Here those are likely mistakes."""
        sender = self.consumer
        sender.use_schema(await startup.find_schema(self._transactions, sender.schema))
        try:
            await self._measure_age()
            await self._call_each_function()
        except Exception as error:
            if remedy := REMEDIES.get(sqlstate(error) or ""):
                raise UsageError(remedy.format(error=str(error).partition("\n")[0])) from None
            raise
        return await startup.read_facts(self._transactions, sender)

    async def _call_each_function(self) -> None:
        """None of these calls finds a message."""
        run, sql, name = self._transactions.statement, self.consumer.sql, self.consumer.name
        await run(sql.unsent_lease, name, 1, "0", 1, [])
        await run(sql.unsent_renew, name, [], [], "0")
        await run(sql.unsent_release, name, [], [])
        await run(sql.unsent_report, name, "0" * 32, 0, "", True)
        await run(sql.sent, [])

    async def _measure_age(self) -> None:
        name = self.consumer.name
        [[seconds]] = await self._transactions.statement(self.consumer.sql.unsent_age, name)
        if seconds is None:
            raise UsageError(f"the sender {name!a} is not registered; check the spelling, or call"
                             " idem_register()")
        self.oldest_seconds = seconds


class SenderRelay(AsyncRelay):
    """Presents that service to the packaged publishers as a relay."""

    def __init__(self, sender: str, options: Options) -> None:
        driver = self._make_driver(options.database, LIMITS.time_limit)
        self.sender = sender
        self._lifecycle = self.service = SenderService(driver, sender, options)
