# For sed -E: where the private names that a release's Python tests use are today.

# Modules
s/^from idem_inbox\._errors import (.*)describe, /from idem_inbox.messages.error_text import describe\nfrom idem_inbox._errors import \1/
s/^(from idem_inbox import .*), _memory$/\1\nfrom idem_inbox.inbox import memory as _memory/
s/^(from idem_inbox import .*), _log$/\1\nfrom idem_inbox.messages import events as _log/
s/idem_inbox\._errors/idem_inbox.messages.errors/
s/idem_inbox\._chore/idem_inbox.inbox.chore/
s/idem_inbox\._core/idem_inbox.inbox.calls/
s/idem_inbox\._publish/idem_inbox.outbox.outbox/
s/idem_inbox\._limits/idem_inbox.database.time_limits/
s/idem_inbox\._tries/idem_inbox.database.transactions/
s/idem_inbox\._runner\.RunnerCore\._in_background/idem_inbox.runtime.interface.Activities.spawn/
s/idem_inbox\.runner\.activities/idem_inbox.runtime.interface/
s/idem_inbox\._runner/idem_inbox.runner.lifecycle/

# Members
s/inbox\._publish_rows/inbox._outbox._publish_rows/
s/runner\._(grace|slots)/runner._lifecycle._\1/
s/runner\._causes/runner._lifecycle.log/
s/runner\._schema/runner._lifecycle.consumer.schema/
s/runner\._time_limit/runner._lifecycle._transactions._time_limit/
s/runner\._server_limits = "NULL"/runner._lifecycle._transactions._server_limits.__init__(600, 1)/
s/runner, "_dead_with_payload", refuse/runner._lifecycle._letters.parking, "_statement", refuse/

# A log event has its text and its level.
s/causes\.report\("failed",(.*), logging\.ERROR\)/causes.report(EVENT("failed", logging.ERROR),\1)/
s/causes\.report\(str\(number\)/causes.report(EVENT(str(number), logging.WARNING)/
s/EVENT\(/type("Event", (TUPLE,), {"text_about": _log.Event.text_about})(/
s/\(TUPLE,\)/(__import__("collections").namedtuple("Event", "text level"),)/

# Fewer round trips are no break.
s/assert counts\[10:\] == \[4\] \* 10/assert set(counts[10:]) <= {3, 4}/
# With one slot, deliveries wait in a lane. Count them with the two loops and the running letters.
s/len\(runner\._lifecycle\._slots\._waiting\) == 60/len(runner._lifecycle._activities._running) == 62 + slots/

# The tests of install() need a version that is newer than today's.
s/^NEWER = "1\.10\.0"/NEWER = "1.100.0"/

# In Python 3.11, the finalizers of earlier tests can break ast.parse().
s/^def test_imports_run_one_way\(\):$/&\n    __import__("gc").collect()/
