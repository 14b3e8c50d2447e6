"""A provider that ignores a repeated idempotency key for a day, and counts what it really sends."""
import threading

from .callbacks import Gate, Mailer, Raise

DAY = 24 * 3600
REFUSALS = {429: "later", 422: "invalid"}


class Provider(Mailer):
    """plans has the answers to each email's calls, in order. The last one stays.

    A number refuses with that HTTP status, as does a Raise. "ok" sends the email, and "lost" sends
    it and then fails. A Gate sends it, and answers once it is opened.
    """

    def __init__(self, plans, can_be_asked=False, **options):
        super().__init__(self._answer, self._has_sent if can_be_asked else None,
                         **{"idempotency_window": DAY, "lease": 600, **options})
        self.plans, self.sent = plans, []
        self._now, self._sent_at, self._lock = 0, {}, threading.Lock()

    def pass_time(self, seconds):
        self._now += seconds

    def count_calls(self, text):
        return self.called().count(text)

    def _has_sent(self, mail):
        return mail.idempotency_key in self._sent_at

    def _answer(self, mail):
        with self._lock:
            plan = self.plans.get(mail.text, ["ok"])
            step = plan.pop(0) if len(plan) > 1 else plan[0]
            if isinstance(step, Raise):
                raise step
            if isinstance(step, int):
                raise Raise(REFUSALS.get(step, "error"), f"HTTP {step}")
            if self._now >= self._sent_at.get(mail.idempotency_key, -DAY) + DAY:
                self._sent_at[mail.idempotency_key] = self._now
                self.sent.append(mail.text)
        if step == "lost":
            raise Raise(text="timed out")
        if isinstance(step, Gate):
            step(mail)
