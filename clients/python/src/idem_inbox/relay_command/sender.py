"""The relay of one sender, which refuses at its start what is likely a mistake."""
from ..hosting import startup
from ..messages.errors import UsageError, sqlstate
from ..psycopg import AsyncRelay
from ..runner.relay import RelayLifecycle
from .options import Options

REMEDIES = {
    "42883": "the inbox is older than 1.6; run ALTER EXTENSION idem_inbox UPDATE, or the portable"
             " edition's new file",
    "42501": "{error}; the relay's role needs idem_grant(role, 'consumer'), and must be a member"
             " of the role that owns the sender",
}


class StrictLifecycle(RelayLifecycle):
    async def _check_database(self) -> startup.InboxFacts:
        """A runner would register the name and wait for grants."""
        sender = self.consumer
        sender.use_schema(await startup.find_schema(self._transactions, sender.schema))
        try:
            await self._call_each_function()
        except Exception as error:
            if remedy := REMEDIES.get(sqlstate(error) or ""):
                raise UsageError(remedy.format(error=str(error).partition("\n")[0])) from None
            raise
        return await startup.read_facts(self._transactions, sender)

    async def _call_each_function(self) -> None:
        """None of these calls finds a message."""
        run, sql, name = self._transactions.statement, self.consumer.sql, self.consumer.name
        [[age]] = await run(sql.unsent_age, name)
        if age is None:
            raise UsageError(f"the sender {name!a} is not registered; check the spelling, or call"
                             " idem_register()")
        await run(sql.unsent_lease, [None], [1], [1], name, "0", "0", [], [])
        await run(sql.unsent_renew, name, [], [], "0")
        await run(sql.unsent_release, name, [], [])
        await run(sql.unsent_report, name, ["0" * 32], [0], [""], [True], [None])
        await run(sql.sent, [])


class SenderRelay(AsyncRelay):
    _lifecycle_class = StrictLifecycle

    def __init__(self, sender: str, options: Options) -> None:
        super().__init__(options.database, sender, schema=options.schema,
                         publish_concurrency=options.concurrency)
        self._lifecycle.dispatcher.only_destinations = options.destinations
