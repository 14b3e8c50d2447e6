"""A group without offsets reads its topic from the start, which the inbox may have forgotten."""
from waiting import expect, require
from world import World, days_ago

OLD_RECORDS = "older than the inbox's retention"


def send_old_records(world: World) -> None:
    world.cluster.require_mock()  # a broker would delete them
    world.send(range(5), partition=0, timestamp=days_ago(90))


def show_age(world: World) -> None:
    """The role has only the grants of a consumer, which do not cover idem_consumer."""
    world.database.execute("GRANT SELECT (name, created_at) ON idem_consumer TO app")


def make_consumer_old(world: World) -> None:
    world.database.execute("UPDATE idem_consumer SET created_at = now() - interval '100 days'")


def test_old_records_are_refused(world: World) -> None:
    show_age(world)
    make_consumer_old(world)
    send_old_records(world)
    world.require_failure({}, "--reset-offsets")
    expect((world.effects(), world.cluster.committed()[0]), ([], 0), "work despite the refusal")


def test_setting_the_offset_gets_past_old_records(world: World) -> None:
    """The mock takes an outsider's commit only before the group has had a member."""
    make_consumer_old(world)
    send_old_records(world)
    world.send(["recent"], partition=0)
    world.cluster.commit(0, 5)
    world.start()
    world.await_commits()
    world.await_effects(1)  # the record may have been stored first
    expect(world.effects(), ["recent:0"], "the effects")


def test_a_new_consumer_reads_old_records(world: World) -> None:
    show_age(world)
    send_old_records(world)
    world.start()
    world.finish()
    require(OLD_RECORDS not in world.log(), "it has warned")


def test_a_new_consumer_of_an_application_reads_old_records(world: World) -> None:
    world.database.execute("SELECT idem_grant('app', 'application')")
    send_old_records(world)
    world.start()
    world.finish()


def test_a_consumer_that_cannot_see_its_age_needs_the_option(world: World) -> None:
    send_old_records(world)
    world.require_failure({}, "has never processed these records")
    world.start("--accept")
    world.await_log(OLD_RECORDS)
    world.finish()


def test_an_old_consumer_reads_recent_records(world: World) -> None:
    make_consumer_old(world)
    world.send(range(5), partition=0)
    world.start()
    world.finish()
