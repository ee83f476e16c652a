"""What Python code can do while a thread is in the compiled library.

The handler of a signal does not run there. It runs when the call ends, when a callback begins, or between two chunks of a long poll. If
it raises, the result of the call is lost, although its effects stay: the offsets of the lost records are stored.

An exception of a callback cannot pass through librdkafka either. The call keeps it, goes on, and raises it in the place of its result.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from confluent_kafka import KafkaException, cimpl

from tautolog.sim.choices import Stream
from tautolog.testing.simulation.runtime.confluent.background import Background
from tautolog.testing.simulation.runtime.threads import Waiters, current_thread, effect, running, sleep, wait_until

CHUNK_S: Final = 0.2
RETRY_S: Final = 0.001
"""How often a thread tries to enter a consumer that another thread uses."""
HANDOVERS_PER_MILLION: Final = {True: 250_000, False: 10_000}
"""How often such an attempt falls between two calls, after one that has returned messages, and after any other.

In the simulator, code takes no time, so it never would. In reality it does whenever that code releases the GIL.
"""


@contextmanager
def signals(*, allowed: bool) -> Iterator[None]:
    """Decide whether the handlers of signals run in this block. Those that wait run as soon as they may."""
    thread = running.thread
    if thread is None:
        yield
        return
    before, thread.defers_signals = thread.defers_signals, not allowed
    try:
        thread.handle_signals()
        yield
    finally:
        thread.defers_signals = before
        thread.handle_signals()


def before_effect(text: str) -> None:
    """The moment before an effect. It counts as before the call, so a signal can still prevent the effect."""
    with signals(allowed=True):
        effect(f"before {text}")


class Call:
    """One call that waits at most for `seconds`, and runs callbacks. As a context manager, it raises their last exception."""

    def __init__(self, background: Background, seconds: float, *, in_chunks: bool = False) -> None:
        self.background = background
        self._chunk_began = background.loop.time()
        self._deadline = self._chunk_began + seconds
        self.in_chunks = in_chunks and seconds >= CHUNK_S
        self._raised: list[BaseException] = []

    def __enter__(self) -> Call:  # noqa: PYI034  # it has no subclass
        return self

    def __exit__(self, _kind: object, error: object, _traceback: object) -> None:
        if self._raised and (error is None or isinstance(error, KafkaException)):  # a signal's exception comes first
            raise self._raised.pop()

    @property
    def seconds_left(self) -> float:
        """The time until the timeout."""
        return max(self._deadline - self.background.loop.time(), 0)

    def run(self, callback: Callable[..., object] | None, *arguments: Any) -> bool:
        """Run a callback, if there is one. Return False if it has raised."""
        try:
            if callback is not None:
                with signals(allowed=True):
                    callback(*arguments)
        except BaseException as error:  # noqa: BLE001  # raised at the end of the call
            self.fail(error)
            return False
        return True

    def fail(self, error: BaseException) -> None:
        """Let the call raise this exception when it ends."""
        self._raised[:] = [error]

    def wait(self, condition: Callable[[], object], at_least: float = 0) -> bool:
        """Wait for the condition until the timeout, and return whether it holds."""
        wait, arrived = self.background.wait, current_thread().signal_handlers
        if not self.in_chunks:
            return wait(condition, max(self.seconds_left, at_least))
        while wait(lambda: condition() or arrived, self.seconds_left):  # only a signal makes the end of a chunk visible
            if wait(condition, self._rest_of_chunk()):
                return True
            if not self.next_chunk(is_early=False):
                break
        return False

    def next_chunk(self, *, is_early: bool = True) -> bool:
        """End the chunk, and return whether another one follows. A chunk that ends early counts as a whole one."""
        if not self.in_chunks:
            return False
        if is_early:
            self._deadline -= self._rest_of_chunk()
        self._chunk_began = self.background.loop.time()
        with signals(allowed=True):
            return self.seconds_left > 0

    def make_last_chunk(self) -> None:
        """Let the call end with the running chunk."""
        if self.in_chunks:
            self._deadline, self.in_chunks = self.background.loop.time() + self._rest_of_chunk(), False

    def _rest_of_chunk(self) -> float:
        return min(CHUNK_S - (self.background.loop.time() - self._chunk_began) % CHUNK_S, self.seconds_left)


class Gate:
    """Lets one thread at a time into a consumer. It is not fair: a loop around `poll` can keep the other threads out for long."""

    def __init__(self, chance: Stream) -> None:
        self._chance = chance
        self._owner: object = None
        self._waiters = Waiters()
        self._exits = 0
        self.has_messages = False
        """Whether the running call returns messages."""

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Wait for the other threads. A callback may enter again."""
        identity = cimpl._reentry_identity_var.get(0) or running.thread  # `AIOConsumer` runs callbacks in other threads
        if self._owner == identity:
            yield
            return
        while self._owner is not None:
            with signals(allowed=True):
                self._await_exit()
        self._owner, self.has_messages = identity, False
        try:
            yield
        finally:
            self._owner = None
            self._exits += 1
            self._waiters.wake()
            if self._waiters.threads and self._chance.happens(HANDOVERS_PER_MILLION[self.has_messages]):
                sleep(2 * RETRY_S)

    def _await_exit(self) -> None:
        exits = self._exits
        wait_until(lambda: self._exits > exits, [self._waiters])
        sleep(RETRY_S)
