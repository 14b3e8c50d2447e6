"""Npgsql's own timeout, and its lists of hosts."""
from harness import eventually, expect, scenario, wait_until

NPGSQL = ["dotnet", "efcore"]


@scenario(only=NPGSQL)
def test_a_commit_that_npgsql_cancels_is_no_success(world):
    world.retry_at_once()
    standby = world.add_synchronous_standby()
    runner = world.start(pool={"query_timeout": 1}, time_limit=600)
    standby.crash()
    delivery = runner.handle("new")
    for _ in range(3):
        runner.receive("webhook").error()
    expect(delivery.reply, None)
    standby.start()
    delivery.wait()
    wait_until(lambda: "new" in world.effects())


@scenario(any_edition=True, only=NPGSQL)
def test_a_list_of_hosts_leads_to_the_new_primary(world, proxy):
    old, new = world.server, world.add_synchronous_standby()
    hosts = ",".join(f"127.0.0.1:{proxy(server.socket).port}" for server in (old, new))
    runner = world.start(pool={
        "settings": f"Host={hosts};Target Session Attributes=read-write;Host Recheck Seconds=1"})
    runner.handle("before").wait()
    old.configure("default_transaction_read_only", "on")
    runner.receive("refused").error()
    world.promote(new)
    runner.handle("after").wait()
    runner.receive("webhook").wait()
    eventually(world.effects, ["after", "before", "webhook"])
