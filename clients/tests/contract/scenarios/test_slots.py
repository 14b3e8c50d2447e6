"""How many handlers run at once, and whose turn it is."""
import threading

from harness import Gate, eventually, expect, finish, require, scenario


@scenario(any_edition=True)
def test_ten_handlers_run_at_once(world):
    gate = Gate()
    runner = world.start(gate)
    calls = [runner.handle(f"m{n}") for n in range(15)]
    gate.wait_for(10)
    runner.receive("needs no slot").wait()
    expect((runner.slots(), len(runner.tries)), (10, 10))
    gate.open()
    finish(calls)
    eventually(lambda: len(world.effects()), 16)


def share_slots(world, slots):
    turnstile = threading.Semaphore(0)
    world.sql("SELECT idem_receive('letter ' || n, 'orders', '') FROM generate_series(1, 40) n")
    runner = world.start(lambda _: turnstile.acquire(), slots=slots, time_limit=600)
    eventually(lambda: len(runner.tries), slots)  # Letters get all idle slots.
    calls = [runner.handle(f"delivery {n}") for n in range(40)]
    runner.catch_up()
    for count in range(slots + 1, slots + 33):
        turnstile.release()
        eventually(lambda: len(runner.tries), count)
    letters = sum(name.startswith("letter") for name in runner.tried()[slots:])
    require(8 <= letters <= 20, f"letters got {letters} of 32 turns")
    turnstile.release(80)
    finish(calls)
    eventually(lambda: len(world.effects()), 80)


@scenario(any_edition=True)
def test_letters_and_deliveries_share_the_slots(world):
    share_slots(world, 4)


@scenario(any_edition=True)
def test_a_single_slot_serves_both_in_turn(world):
    share_slots(world, 1)


def test_the_first_message_of_a_new_consumer_holds_up_no_other(world):
    gate = Gate()
    runner = world.start({"first": gate}, consumer="unregistered", time_limit=600)
    runner.handle("first")
    gate.wait_for()
    runner.handle("second").wait()
    expect(world.effects(), ["second"])


@scenario(any_edition=True, only=["asyncio", "dotnet"])
def test_a_cancelled_waiter_keeps_no_slot(world):
    gates = {f"running {n}": Gate() for n in range(3)}
    runner = world.start(gates, slots=1)
    # Several rounds, because a freed slot may go to the retry loop first.
    for name, gate in gates.items():
        running = runner.handle(name)
        gate.wait_for()
        early = runner.handle("cancelled in the queue")
        late = runner.handle("cancelled in its turn")
        runner.call("cancel", target=early.number).wait()
        expect(early.outcome(), "cancelled")
        runner.call("cancel", target=late.number, after=running.number).wait()
        gate.open()
        require(late.outcome() in ("cancelled", "returned"), late.reply)
    runner.handle("last").wait()
    require("cancelled in the queue" not in runner.tried(), "a cancelled delivery was tried")
