"""Lets the consumers' threads wait for each other."""
import threading


class Group:
    """A barrier that a thread can leave, so that one consumer's failure does not fail the rest."""

    def __init__(self, size):
        self._size, self._arrived, self._round = size, 0, 0
        self._changed = threading.Condition()

    def together(self, action=lambda: None):
        """Waits for the others. One thread runs the action, and then all go on."""
        with self._changed:
            self._arrived += 1
            current = self._round
            self._changed.wait_for(lambda: self._round > current or self._arrived == self._size)
            if self._round == current:
                self._arrived, self._round = 0, current + 1
                self._changed.notify_all()
                action()  # under the lock, which the others need in order to wake up

    def leave(self):
        with self._changed:
            self._size -= 1
            self._changed.notify_all()
