"""The property id_name, from which an outgoing id and an effect's key are derived."""
from uuid import UUID

from harness import Mailer, StepFailed, eventually, expect, names_option, require, scenario
from harness.callbacks import Callback
from harness.world import World

# The formulas are frozen, so these values must never change. Each begins the SHA-256 of
# "orders\0é-1\0DESTINATION\0" and a last part. For an id, that is the name, and the result gets the
# bits of a version 8 UUID. For a key, it is the count, or another NUL and the name.
INCOMING = "é-1"
IDS = {("out", "réservé"): "deb2315b-744e-87dc-b033-20241a23523f",
       ("other", "réservé"): "a4336534-ada2-87fd-98b7-2d56f173458f",
       ("out", "keyed"): "b304ee71-b385-8197-a2c7-0008aa168d04",
       ("email", "2"): "87d7f5f7-57a4-8410-bfc7-dbce14fa5f2a",
       ("email", "Zoë"): "04f4a8e3-6084-809f-9e51-cb0428ec632c"}
KEYS = {"2": "2d5e1a54-6af9-b52d-a417-c21e2b5c39cf",
        "Zoë": "2ca9222c-2f42-cfc9-63d8-e731b11d35a1",
        "second": "87d7f5f7-57a4-7410-ffc7-dbce14fa5f2a",
        "third": "c460d8c4-18d5-272d-f743-772679fb6ff3"}


def send_named(attempt: Callback, name: str, destination: str = "out", **properties: object) -> str:
    properties["id_name"] = name
    return str(attempt.send(name.encode(), destination=destination, properties=properties))


@scenario(quick=True, adapters=True)
def test_a_named_message_has_the_same_id_in_every_run(world: World) -> None:
    returned = []

    def handler(attempt: Callback) -> None:
        returned.append([send_named(attempt, "réservé", type="reserved"),
                         send_named(attempt, "réservé", "other"),
                         send_named(attempt, "keyed", ordering_key="k"), attempt.send(b"unnamed")])

    world.tighten()
    runner = world.start(handler, publish=True, publish_timeout=600)
    for _ in ("first", "reprocessed"):
        runner.handle(INCOMING).wait()
        eventually(lambda: world.backlog("unsent"), 0)
        world.operate("SELECT idem_forget(%s, 'orders')", INCOMING)

    (*first, unnamed), (*second, unnamed_again) = returned
    expect([first, second], [list(IDS.values())[:3]] * 2)
    expect((unnamed == unnamed_again, UUID(unnamed).version), (False, 7))
    expect(sorted(each.id for each in runner.published), sorted(returned[0] + returned[1]))
    # A receiver that forwarded the name would give its own messages this one's.
    expect([(each.headers, each.properties) for each in runner.published if each.id == first[0]],
           [({}, {"type": "reserved"})] * 2)


def test_a_name_replaces_the_count_in_a_key_and_still_advances_it(world: World) -> None:
    def handler(attempt: Callback) -> None:
        send_named(attempt, "2", "email")
        attempt.send(b"second", destination="email")
        attempt.send(b"third", destination="email")
        send_named(attempt, "Zoë", "email")

    mailer = Mailer()
    world.start(handler, mailer=mailer, publish_timeout=600).handle(INCOMING).wait()
    expect({each.text: each.idempotency_key for each in mailer.calls}, KEYS)
    expect([mailer.calls[0].id, mailer.calls[3].id], [IDS["email", "2"], IDS["email", "Zoë"]])


@scenario(any_edition=True, any_runtime=True)
def test_named_effects_keep_their_keys_in_another_order(world: World) -> None:
    sellers = ["2", "Zoë"]

    def pay(attempt: Callback) -> None:
        for seller in sellers:
            send_named(attempt, seller, "email", is_effect=True)

    # This process lacks the effect, so the mark alone must give the messages their keys.
    sellers.reverse()
    runner = world.start(pay, publish=True)
    runner.handle(INCOMING).wait()
    runner.stop().wait()
    expect(world.unsent("headers -> '$idem_send'"),
           {seller: {"idempotency_key": KEYS[seller]} for seller in sellers})

    world.age("1 hour")
    mailer = Mailer()
    runner = world.start(pay, mailer=mailer, publish_timeout=600)
    eventually(lambda: world.backlog("unsent"), 0)
    world.operate("SELECT idem_forget(%s, 'orders')", INCOMING)
    sellers[:] = ["new seller", "2", "Zoë"]
    runner.handle(INCOMING).wait()
    expect(([each.text for each in mailer.calls], world.backlog("unsent")),
           (["Zoë", "2", "new seller"], 0))


@scenario(any_runtime=True)
def test_a_name_whose_message_is_unsent_fails_the_try(world: World) -> None:
    def handler(attempt: Callback) -> None:
        for _ in range(2 if attempt.id == "twice" else 1):
            send_named(attempt, "réservé")

    world.sql("ALTER ROLE app SET log_error_verbosity = verbose")
    runner = world.start(handler)
    runner.handle("twice").wait()
    runner.handle(INCOMING).wait()
    world.operate("SELECT idem_forget(%s, 'orders')", INCOMING)
    runner.handle(INCOMING).wait()
    runner.stop().wait()
    expect((world.letters(), world.effects(), world.unsent("id::text")),
           ({"twice": "retrying", INCOMING: "retrying"}, [INCOMING],
            {"réservé": IDS["out", "réservé"]}))
    expect(world.server.log.read_text().count("ERROR:  23505"), 2)
    for error in world.letters("error").values():
        require("réservé" in error, f"the error lacks the name: {error}")

    world.sql("SELECT idem_sent(array_agg(id)) FROM idem_outbox")
    world.operate("SELECT idem_replay('orders')")
    runner = world.start(handler, publish=True)
    eventually(lambda: [each.id for each in runner.published], [IDS["out", "réservé"]])


@scenario(quick=True, any_edition=True)
def test_a_name_is_refused_if_it_is_invalid_or_has_no_claim(world: World) -> None:
    refusals = []

    def send(tx: Callback, names: list[str], **fields: str) -> None:
        for name in names:
            try:
                tx.send(b"named", properties={"id_name": name}, **fields)
            except StepFailed as failure:
                refusals.append(failure.error)
        tx.send(b"unnamed", **fields)

    runner = world.start(lambda attempt: send(attempt, ["", "a\0b"]))
    runner.handle("a").wait()
    runner.transaction(lambda tx: send(tx, ["placed"], sender="orders")).wait()
    expect([names_option(error, "id_name") for error in refusals], [True] * 3)
    expect(world.column("SELECT convert_from(body, 'UTF8') FROM idem_outbox"), ["unnamed"] * 2)
