"""Which messages a dismissal holds, and what its undo leaves in their history."""
from consoles import sql


def dismiss(browser, message_id):
    browser.find(message_id)
    browser.click("Dismiss")


def undo(browser, message_id):
    browser.click("Dismissed")
    browser.click("Undo", within=message_id)


def history(browser, message_id):
    browser.find(message_id)
    return [text.partition(", at this time")[0] for text in browser.texts(".history dd")]


def test_a_dismissal_lists_its_messages(browser):
    sql("SELECT idem_settle_cause(consumer, entry, cause, 'dismiss') FROM idem_causes "
        "WHERE messages = 240")
    dismiss(browser, "order-1001")
    dismiss(browser, "order-1002")
    browser.click("Dismissed")
    oldest = ", ".join(f"order-{number}" for number in range(2001, 2006))
    assert browser.texts(".ids") == ["order-1002", "order-1001", f"{oldest} and 235 more"]

    browser.click("235 more")
    browser.click("Next")
    assert browser.texts(".list a") == [f"order-{number}" for number in range(2051, 2101)]
    browser.click("Undo")
    assert browser.text(".notice") == "Restored 240 messages."


def test_a_history_shows_its_own_undo(browser):
    undone = ["Dismissed by ops", "Dismissal undone by ops"]
    for message_id in ("order-1001", "order-1002", "order-1003"):
        dismiss(browser, message_id)
    undo(browser, "order-1001")
    assert history(browser, "order-1001") == ["First failed", *undone]
    assert browser.texts(".bulk") == []
    assert history(browser, "order-1002") == ["First failed", "Dismissed by ops"]
    browser.click("Restore")
    assert history(browser, "order-1002") == ["First failed", "Dismissed by ops", "Restored by ops"]

    dismiss(browser, "order-1001")
    assert history(browser, "order-1001") == ["First failed", *undone, "Dismissed by ops"]
    undo(browser, "order-1001")
    assert history(browser, "order-1001") == ["First failed", *undone, *undone]


def test_an_undo_that_cannot_be_told_from_another_has_a_period(browser):
    dismiss(browser, "order-1001")
    dismiss(browser, "order-1002")
    undo(browser, "order-1001")
    sql("SELECT idem_age('1 hour')")
    sql("SELECT idem_undo_dismissal(consumer, dismissed_at) FROM idem_dismissals")
    browser.find("order-1002")
    assert browser.texts(".history dd")[-1].startswith("Dismissal undone, at this time or by 2")
