"""What every example that calls handle() must do, whatever its broker."""
from lib import equal, wait_until


def check_redelivery(consumer, work, order, send, redeliver=lambda: None):
    """Kills it in a commit that fails. The broker's flag must make it store the next delivery."""
    def received():
        return work.one("SELECT coalesce(sum(received), 0) FROM idem_backlog WHERE consumer = %s")

    work.hold()
    send(order)
    work.wait()
    consumer.kill()
    work.database.execute("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
                          " WHERE application_name = %s", [consumer.application()])
    consumer.start()
    redeliver()
    work.wait()
    equal(received(), (1,), "a redelivered message is stored before it runs")
    work.release()
    wait_until(lambda: received() == (0,) and work.done(order), "the stored message")
    equal(work.done(order), 1, "and takes effect once")


def check_stop(consumer, work, order, send):
    """Sends SIGTERM while a handler is running."""
    work.hold()
    send(order)
    work.wait()
    consumer.terminate()
    work.release()
    equal((consumer.process.wait(60), work.done(order)), (0, 1),
          "after SIGTERM, it finishes the message and exits with status 0")
