"""The statements that are measured.

Each run has a consumer of its own, for which :c stands.  The input is :json or its text
:printed, :body or its text :text, or :ids with its length :count.  With JSON, the body is a
single byte, and with a body, the JSON is NULL.
"""

from dataclasses import dataclass, replace

from inputs import BODIES, CONSUMERS, IDS, JSON, LONG_NUMBERS, SHORT_JSON, TEXT, Input

EDITIONS = ("extension", "portable")


@dataclass(frozen=True)
class Call:
    """A statement, and what it needs.

    Its first value must not be NULL, false, 0 or `duplicate`, which shows that it has done its
    work.  If it returns nothing, the query `check` answers for it.  `stored` is committed
    beforehand, and `before` runs in the statement's transaction.  Only `statement` is counted.
    A call that is `alone` gets an inbox that no other has filled.
    """

    name: str
    inputs: tuple[Input, ...]
    statement: str
    stored: str = ""
    before: str = ""
    check: str = ""
    editions: tuple[str, ...] = EDITIONS
    alone: bool = False

    @property
    def function(self) -> str:
        """The name of the function, procedure or view."""
        return self.name.split(",")[0]


MESSAGES = JSON + BODIES
LISTS = (IDS,)

CLAIM = "SELECT idem_claim('m', :c)"
COMPLETE = "SELECT idem_complete('m', :c, :json)"
DONE = f"{CLAIM}; {COMPLETE}"
DEAD = "SELECT idem_dead('m', :c, 'failed', :json)"
REPLAYED = f"{DEAD}; SELECT idem_replay(:c)"
RECEIVE = "SELECT idem_receive('m', :c, :body, :json)"
FAIL = "SELECT idem_fail('m', :c, 'failed', :body, :json, retry => false)"
SEND = "SELECT idem_send('queue', :body, :json)"
COMPLETED = f"{CLAIM}; SELECT idem_complete()"
SENT = f"{CLAIM}; {SEND}; SELECT idem_complete()"
FIRST_CONTENT = "SELECT idem_claim('m', :c, 'first'), idem_complete()"
OTHER_CONTENT = "SELECT idem_claim('m', :c, 'other')"

CLAIM_ALL = "SELECT outcome, message_id FROM idem_claim_many(:ids, :c)"
ALL_DONE = f"{CLAIM_ALL}; SELECT idem_finish()"
ALL_DEAD = "SELECT idem_dead(id, :c, 'failed', '{}') FROM unnest(:ids) id"
ALL_RECEIVED = "SELECT idem_receive(id, :c, 'x') FROM unnest(:ids) id"
ALL_ENQUEUED = "SELECT idem_enqueue(:c, 'queue', 'x') FROM unnest(:ids)"
ALL_KEYED = "SELECT idem_enqueue(:c, 'queue', 'x', ordering_key => id) FROM unnest(:ids) id"
ALL_SENT = f"{CLAIM}; SELECT idem_send('queue', 'x') FROM unnest(:ids); SELECT idem_complete()"
LEASE_ALL = "SELECT * FROM idem_unsent_lease(:c, :count, older_than => '0', lease => '1 day')"
NOTE_LEASES = f"INSERT INTO leased SELECT :c, array_agg(id), array_agg(try) FROM ({LEASE_ALL}) l"
ALL_LEASED = f"{ALL_KEYED}; {NOTE_LEASES}"
OF_LEASED = "FROM leased WHERE sender = :c"

CALLS = [
    Call("idem_fingerprint", (*SHORT_JSON, LONG_NUMBERS), "SELECT idem_fingerprint(:json)"),
    Call("idem_fingerprint, json", SHORT_JSON, "SELECT idem_fingerprint(:printed::json)"),
    Call("idem_fingerprint, bytea", BODIES, "SELECT idem_fingerprint(:body)"),
    Call("idem_fingerprint, text", (TEXT,), "SELECT idem_fingerprint(:text)"),
    Call(
        "idem_cloudevent_id",
        JSON,
        """SELECT idem_cloudevent_id(:json || '{"source": "s", "id": "m"}')""",
    ),
    Call("idem_body_text", JSON, "SELECT true, idem_body_text(NULL, :json)"),
    Call("idem_body_text", BODIES, "SELECT true, idem_body_text(:body)"),
    # Results
    Call("idem_complete", JSON, COMPLETE, before=CLAIM),
    Call("idem_finish", JSON, "SELECT idem_finish(:json)", before=CLAIM),
    Call("idem_result", JSON, "SELECT idem_result('m', :c)", DONE),
    Call("idem_status", JSON, "SELECT result FROM idem_status('m', :c)", DONE),
    Call(
        "idem_inbox",
        JSON,
        "SELECT result FROM idem_inbox WHERE consumer = :c AND message_id = 'm'",
        DONE,
    ),
    # Deliveries
    Call("idem_deliver", BODIES, "SELECT idem_deliver('m', :c, :body), idem_done()"),
    Call(
        "idem_deliver, JSON fingerprint",
        SHORT_JSON,
        "SELECT idem_deliver('m', :c, convert_to(:printed, 'UTF8'), fingerprint => 'json'), "
        "idem_done()",
    ),
    Call(
        "idem_deliver, redelivered",
        MESSAGES,
        "SELECT idem_deliver('m', :c, :body, :printed, origin => 'redelivered')",
    ),
    Call("idem_defer", MESSAGES, "SELECT idem_defer('m', :c, :body, :printed, reason => 'failed')"),
    Call("idem_take", MESSAGES, "SELECT * FROM idem_take(:c)", RECEIVE),
    # Dead letters and retries
    Call("idem_dead", (*JSON, LONG_NUMBERS), DEAD),
    Call(
        "idem_dead, mismatch",
        JSON,
        "SELECT NOT idem_dead('m', :c, 'failed', :json)",
        FIRST_CONTENT,
        before=OTHER_CONTENT,
    ),
    Call(
        "idem_dead_attempt",
        JSON,
        "SELECT idem_dead_attempt('m', :c, 1, 'failed', :json)",
        "SELECT idem_begin('m', :c)",
    ),
    Call("idem_dead_position", JSON, "SELECT idem_dead_position('s', 0, :c, 'failed', :json)"),
    Call("idem_fail", MESSAGES, FAIL),
    Call("idem_receive", MESSAGES, RECEIVE),
    Call(
        "idem_correct",
        MESSAGES,
        "SELECT idem_correct('m', :c, :body, :json)",
        "SELECT idem_dead('m', :c, 'failed')",
    ),
    Call("idem_retry_take", JSON, "SELECT * FROM idem_retry_take(:c)", REPLAYED),
    Call("idem_retry_take", BODIES, "SELECT * FROM idem_retry_take(:c)", RECEIVE),
    Call(
        "idem_dead_letters", MESSAGES, "SELECT * FROM idem_dead_letters WHERE consumer = :c", FAIL
    ),
    Call(
        "idem_dead_letters, payload",
        JSON,
        "SELECT * FROM idem_dead_letters WHERE consumer = :c",
        DEAD,
    ),
    Call("idem_attention", JSON, "SELECT * FROM idem_attention WHERE consumer = :c", DEAD),
    Call("idem_attention", BODIES, "SELECT * FROM idem_attention WHERE consumer = :c", FAIL),
    # Outgoing messages
    Call("idem_send", MESSAGES, SEND, before=COMPLETED),
    Call(
        "idem_send_text",
        (*JSON, TEXT),
        "SELECT idem_send_text('queue', :text, :json)",
        before=COMPLETED,
    ),
    Call("idem_enqueue", MESSAGES, "SELECT idem_enqueue(:c, 'queue', :body, :json)"),
    Call("idem_enqueue_text", (*JSON, TEXT), "SELECT idem_enqueue_text(:c, 'queue', :text, :json)"),
    Call("idem_unsent_ready", MESSAGES, "SELECT * FROM idem_unsent_ready('m', :c)", SENT),
    Call(
        "idem_unsent_take", MESSAGES, "SELECT * FROM idem_unsent_take(:c, older_than => '0')", SENT
    ),
    Call(
        "idem_unsent_lease",
        MESSAGES,
        "SELECT * FROM idem_unsent_lease(:c, older_than => '0')",
        SENT,
    ),
    # Calls that take lists
    Call("idem_claim_many", LISTS, ALL_DONE),
    Call(
        "idem_claim_many, processed",
        LISTS,
        "SELECT * FROM idem_claim_many(:ids, :c, :ids::bytea[])",
        ALL_DONE,
    ),
    Call(
        "idem_claim_positions",
        LISTS,
        "SELECT outcome FROM idem_claim_positions('s', "
        "ARRAY(SELECT generate_series(0::bigint, :count - 1)), :c); SELECT idem_finish()",
    ),
    # A call for each message of one transaction.  With larger inputs, 1.16 would take too long.
    Call(
        "idem_claim_position, for each",
        (replace(IDS, parts=200),),
        "SELECT count(idem_claim_position('s', i, :c)) FROM generate_series(0, :count - 1) i; "
        "SELECT idem_finish()",
    ),
    Call(
        "idem_finish, after each claim",
        LISTS,
        "SELECT count((idem_claim(id, :c), idem_finish())) FROM unnest(:ids) id",
    ),
    Call(
        "idem_finish, with a result after each claim",
        (replace(IDS, parts=10),),
        "SELECT count((idem_claim(id, :c), idem_finish('1'))) FROM unnest(:ids) id",
    ),
    Call("idem_replay", LISTS, "SELECT idem_replay(:c, :ids)", ALL_DEAD),
    Call("idem_forget_many", LISTS, "CALL idem_forget_many(:c, message_ids => :ids)", ALL_DONE),
    Call(
        "idem_erase",
        LISTS,
        "CALL idem_erase(:c, :ids)",
        ALL_DEAD,
        check="SELECT count(*) = 0 FROM idem_dead_letters WHERE consumer = :c",
    ),
    Call("idem_sent", LISTS, f"SELECT idem_sent(ids) {OF_LEASED}", ALL_LEASED),
    Call(
        "idem_unsent_renew",
        LISTS,
        f"SELECT cardinality(idem_unsent_renew(:c, ids, tries)) {OF_LEASED}",
        ALL_LEASED,
    ),
    Call(
        "idem_unsent_release",
        LISTS,
        f"SELECT idem_unsent_release(:c, ids, tries) {OF_LEASED}",
        ALL_LEASED,
    ),
    # Calls that return lists
    Call(
        "idem_claims",
        LISTS,
        "SELECT * FROM idem_claims(); SELECT idem_finish()",
        before=CLAIM_ALL,
        editions=("extension",),
    ),
    # The cost per record rises between 50 and 500 of them, and then levels off.
    Call("idem_finish", (replace(IDS, parts=200),), "SELECT idem_finish('1')", before=CLAIM_ALL),
    Call(
        "idem_takeover_next",
        LISTS,
        "SELECT * FROM idem_takeover_next(:c, :count)",
        "SELECT idem_begin(id, :c, lease => '1 ms') FROM unnest(:ids) id",
    ),
    Call("idem_retry_take", LISTS, "SELECT * FROM idem_retry_take(:c, :count)", ALL_RECEIVED),
    Call("idem_unsent_ready", LISTS, "SELECT * FROM idem_unsent_ready('m', :c)", ALL_SENT),
    Call(
        "idem_unsent_take",
        LISTS,
        "SELECT * FROM idem_unsent_take(:c, :count, older_than => '0')",
        ALL_ENQUEUED,
    ),
    Call(
        "idem_unsent_take, of one claim",
        LISTS,
        "SELECT * FROM idem_unsent_take(:c, :count, older_than => '0')",
        ALL_SENT,
    ),
    Call("idem_unsent_lease", LISTS, LEASE_ALL, ALL_ENQUEUED),
    Call("idem_unsent_lease, with keys", LISTS, LEASE_ALL, ALL_KEYED),
    # These statistics are what an ANALYZE leaves while the consumers are not yet committed.
    Call(
        "idem_causes",
        (CONSUMERS,),
        "SELECT messages, * FROM idem_causes",
        before="SELECT idem_fail('m', id, 'failed', 'x') FROM unnest(:ids) id; "
        "UPDATE pg_class SET relpages = 1, reltuples = 0 WHERE relname = 'idem_consumer'",
        alone=True,
    ),
]
