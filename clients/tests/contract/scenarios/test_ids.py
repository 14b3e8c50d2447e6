"""Finding a message's id, and replaying the messages that had none."""
from harness import Raise, eventually, expect, finish, names_option, require, scenario


@scenario(edition="portable", any_runtime=True)
def test_find_id_comes_before_the_messages_own_id(world):
    runner = world.start({"fails": Raise()}, find_id="id")
    for own, found in [(None, "a"), ("ignored", "a"), ("own", ""), (None, "fails"),
                       ("unused", "throw")]:
        runner.handle(own, headers={"id": found}).wait()
    finish([runner.handle("no header"), runner.receive(None, headers={"id": "webhook"})])
    eventually(world.effects, ["a", "no header", "own", "webhook"])
    failed, substitute = sorted(world.letters())
    expect((failed, world.letters()[substitute]), ("fails", "parked"))
    expect(world.letters("headers")[substitute], {"id": "throw", "$idem_no_id": "unused"})
    require(runner.logged(substitute), "the log does not name the substitute id")


@scenario(any_edition=True, any_runtime=True)
def test_a_replay_processes_messages_under_their_real_ids(world):
    world.tighten()
    careless = world.start()
    for name in ["c", "a", "a", "done", "b", "throw", ""]:
        careless.handle(None, name.encode(), {"id": name, "key": "k"},
                        properties={"type": "paid"}, redelivered=name == "b").wait()
    require(names_option(str(careless.log), "find_id"), "the log does not name the option")
    expect(world.value("SELECT headers FROM idem_dead_letters WHERE body = 'c'"),
           {"id": "c", "key": "k", "$idem_no_id": "", "$idem_properties": {"type": "paid"}})
    careless.stop().wait()

    # Without the note, a substitute may stand for work that has been committed.
    world.sql("""SELECT idem_fail('substitute:other', 'orders', 'half done', 'other',
                                  '{"id": "other"}', retry => false)""")
    runner = world.start(find_id="id", find_key="key")
    runner.handle(None, b"done", {"id": "done"}, properties={"type": "paid"}).wait()
    expect(world.operate("SELECT idem_replay('orders')"), 8)
    eventually(world.history, ["done", "c", "a", "b"])
    eventually(lambda: sorted(world.letters("state || ' ' || body_text").values()),
               ["parked ", "parked other", "parked throw"])
    for attempt in runner.tries[1:]:
        expect((attempt.text, attempt.headers, attempt.properties),
               (attempt.id, {"id": attempt.id, "key": "k"}, {"type": "paid"}))
    runner.handle(None, b"a", {"id": "a"}).wait()
    expect((len(runner.tries), world.backlog("mismatches")), (4, 0))


@scenario(any_edition=True, any_runtime=True)
def test_messages_without_an_id_keep_their_order_for_a_replay(world):
    names = [f"m{number}" for number in range(30)]
    runner = world.start()
    for call in [runner.submit(None, headers={"id": name, "key": "k"}) for name in names]:
        call.wait()
    runner.stop().wait()
    world.sql("SELECT idem_replay('orders')")
    world.start(find_id="id", find_key="key")
    eventually(world.history, names)
