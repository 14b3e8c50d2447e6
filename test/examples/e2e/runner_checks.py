"""What every example that calls handle() must do, whatever its broker."""
from waiting import expect, wait_until


def check_redelivery(consumer, work, order, send, redeliver=lambda: None):
    """Kills it in a commit that fails. The broker's flag must make it store the next delivery."""
    def received():
        return work.value("SELECT coalesce(sum(received), 0) FROM idem_backlog WHERE consumer = %s")

    work.hold()
    send(order)
    work.await_commit()
    consumer.kill()
    work.database.end_sessions_of(consumer.application)
    consumer.start()
    redeliver()
    work.await_commit()
    expect(received(), 1, "the number of messages that were stored before they ran")
    work.release()
    wait_until(lambda: not received() and work.done(order), "the stored message is processed")
    expect(work.done(order), 1, "its number of effects")


def check_stop(consumer, work, order, send):
    """Sends SIGTERM while a handler is running. It must finish the message."""
    work.hold()
    send(order)
    work.await_commit()
    consumer.terminate()
    work.release()
    expect(consumer.exit_status(), 0, "the status after SIGTERM")
    expect(work.done(order), 1, "the running message's number of effects")
