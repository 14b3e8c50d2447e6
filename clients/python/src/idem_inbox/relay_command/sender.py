"""The relay of one sender, which refuses at its start what is likely a mistake."""
from ..database.installation import TO_SEND
from ..hosting import startup
from ..messages.errors import UsageError, sqlstate
from ..psycopg import AsyncRelay
from ..runner.relay import RelayLifecycle
from .options import Options

INSUFFICIENT_PRIVILEGE = "42501"
REMEDY = ("the relay's role needs idem_grant(role, 'consumer'), and must be a member of the role"
          " that owns the sender")


class StrictLifecycle(RelayLifecycle):
    async def _check_database(self) -> startup.InboxFacts:
        """A runner would register the name and wait for grants."""
        transactions, sender = self._transactions, self.consumer
        inbox = await startup.find_inbox(transactions, sender, TO_SEND)
        if inbox.forbidden:
            raise UsageError(f"permission denied; {REMEDY}. It cannot execute {inbox.forbidden}.")
        try:
            [[age]] = await transactions.statement(sender.sql.unsent_age, sender.name)
        except Exception as error:
            if sqlstate(error) == INSUFFICIENT_PRIVILEGE:
                raise UsageError(f"{str(error).splitlines()[0]}; {REMEDY}") from None
            raise
        if age is None:
            raise UsageError(f"the sender {sender.name!a} is not registered; check the spelling,"
                             " or call idem_register()")
        return await startup.read_facts(transactions, inbox)


class SenderRelay(AsyncRelay):
    _lifecycle_class = StrictLifecycle

    def __init__(self, sender: str, options: Options) -> None:
        super().__init__(options.database, sender, schema=options.schema,
                         publish_concurrency=options.concurrency)
        self._lifecycle.dispatcher.only_destinations = options.destinations
