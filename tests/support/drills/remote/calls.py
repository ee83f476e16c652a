"""The drill of the server's calls to the store: each has one outcome and its full time, and neither uploads nor stuck calls hold up others."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from support.drills.expecting import expect
from support.drills.remote.node import path_of
from support.runtime import FakeRuntime
from tautolog.core.runtime.node import StoreCall
from tautolog.core.runtime.store_calls import Get, Put, StoreFailure, StoreOutcome, StoreRequest, Swap
from tautolog.core.runtime.timers import Timer
from tautolog.net.server import store_calls
from tautolog.net.stores.link import SLOW_BYTES_PER_S
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.loop import as_running_loop

_TIMEOUT_MS: Final = 30_000
_LARGE: Final = bytes(40 * SLOW_BYTES_PER_S)
"""It gets 40 seconds more, if it has the link for itself."""


class CallDrill(FakeRuntime):
    """One drill. It is the event loop of `StoreCalls`, and a store that answers only when the drill says so."""

    def __init__(self, stream: Stream) -> None:
        super().__init__(stream, {})
        self._stream = stream
        self._open: dict[str, Callable[[StoreOutcome], None]] = {}
        self._outcomes: list[list[StoreOutcome]] = []
        with as_running_loop(self):
            self._queues = store_calls.StoreCalls(self, lambda number, outcome: self._outcomes[number].append(outcome))

    def time(self) -> float:
        """See `loop.time`."""
        return self.now_ms / 1000

    def call_at(self, time_s: float, action: Callable[..., None], *arguments: object) -> Timer:
        """See `loop.call_at`."""
        return self.timers.at(round(time_s * 1000), partial(action, *arguments))

    def call_later(self, delay_s: float, action: Callable[..., None], *arguments: object) -> Timer:
        """See `loop.call_later`."""
        return self.call_at(self.time() + delay_s, action, *arguments)

    def begin(self, request: StoreRequest, done: Callable[[StoreOutcome], None]) -> Callable[[], object]:
        """See `Backend.begin`."""
        self._open[path_of(request)] = done
        return partial(self._open.pop, path_of(request))

    def _send(self, kind: Any, *fields: object) -> str:
        number = len(self._outcomes)
        self._outcomes.append([])
        self._queues.send(StoreCall(number, kind(str(number), *fields), _TIMEOUT_MS))
        return str(number)

    def _expect(self, when: str, names: list[str]) -> None:
        expect(f"{when}, the list of the open calls", list(self._open), names, Guarantee.LIMITS)

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        self._queue()
        self._share_link()
        expect("the number of outcomes of a call", set(map(len, self._outcomes)), {1}, Guarantee.ANSWERED)
        for _ in range(store_calls.MOST_READS + 1):
            self._send(Get)
        self._queues.close()
        self.run(2 * _TIMEOUT_MS)
        expect(
            "the calls and outcomes after the end", (self._open, self._outcomes[-2:]), ({}, [[], []]), Guarantee.LIMITS
        )

    def _queue(self) -> None:
        most, puts = store_calls.MOST_OTHERS, [self._send(Put, b"") for _ in range(store_calls.MOST_OPEN + 2)]
        reads = [self._send(Get), self._send(Swap, None, b"")]
        self._expect("at first", puts[:most] + reads)
        for name in (*reads, puts.pop(self._stream.below(most))):
            self._open.pop(name)(None)
        self.run(900 * store_calls.TURN_S)
        self._expect("after an answer", puts[:most])
        self.run(200 * store_calls.TURN_S)
        self._expect("after one turn", puts[: 2 * most])
        self.run(20_000)
        self._expect("after many turns", puts[:-1])
        late = self._open[puts[0]]
        self.run(_TIMEOUT_MS)
        self._expect("after the timeouts", puts[-1:])
        late(None)
        self.run(_TIMEOUT_MS)

    def _time_out(self, when: str, names: list[str], seconds: int) -> None:
        self.run(_TIMEOUT_MS + 1000 * seconds - 100)
        self._expect(f"{when}, just before the timeout", names)
        self.run(200)
        self._expect(f"{when}, after the timeout", [])
        expect("the outcome of a timeout", type(self._outcomes[int(names[0])][0]), StoreFailure, Guarantee.ANSWERED)

    def _share_link(self) -> None:
        send = self._stream.pick([partial(self._send, Put, _LARGE), partial(self._send, Get, 0, len(_LARGE))])
        self._time_out("alone", [send()], 40)
        self._time_out("on a slow link", [send()], 80)
        for _ in range(3):
            self._open.pop(send())(None)
        for outcome, seconds in ((None, 40), (StoreFailure("refused"), 80)):
            first = send()
            self._open.pop(send())(outcome)
            self._time_out(f"beside a transfer with the outcome {outcome}", [first], seconds)
