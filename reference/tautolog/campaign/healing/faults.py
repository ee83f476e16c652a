"""Draws the faults of a seed with the focus `healing`: a few mistakes of operators, each on any number of brokers, and some outages.

Nothing is left out when it strikes. A mistake often comes after the brokers have ended in turn, because the last one that has run is the one
that the cluster trusts most.

The faults of directories kill the process and do not restart its machine, because a broker that sees a reboot distrusts its files anyway.

A run has up to eight mistakes: an older copy, the files of an older copy among the current ones, an empty directory, missing and damaged
files, a clone, and a clock that is wrong by hours or months, while the retention is one hour. One run in twelve has only outages. In about
one more of seven, several brokers end at once, and one of them never returns. Most runs with
transactions have no other mistake than moved segments, so that the cluster ends healthy and its outcomes are compared.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from tautolog.campaign.swarm.features import Mix
from tautolog.sim.choices import Stream
from tautolog.sim.faults import FAULTS, Fault

CRASHES: Final = ("stop", "kill", "power-off")
OUTAGES: Final = (*CRASHES, "pause", "cut-off")
"""A cluster needs no operator after any number of these faults."""
_OF_FILES: Final = ("missing-folder", "missing-file", "shortened-file", "damaged-file", "bit-rot", "damaged-segment")
_HOUR_MS: Final = 3_600_000


def draw_mistakes(stream: Stream, mix: Mix, brokers: Sequence[str], *, after_ms: int) -> list[Fault]:
    """Create the plan for the time with faults, which begins at `after_ms`."""
    return _MistakeDrawing(stream, mix, brokers, after_ms).faults()


def draw_moved_segments(stream: Stream, mix: Mix, brokers: Sequence[str], *, after_ms: int) -> list[Fault]:
    """Create a plan in which an operator moves old segments away from one broker, and returns them later.

    The broker first stops cleanly, because only a log with a recent checkpoint keeps the segments after a gap.
    """
    victim, at_ms = stream.pick(brokers), after_ms + stream.between(mix.seconds * 400, mix.seconds * 800)
    for_ms, amount = stream.between(300, 4 * mix.timeout_ms), stream.between(*FAULTS["moved-segments"].amounts)
    faults = [Fault(at_ms, "stop", (victim,), 300), Fault(at_ms + 250, "moved-segments", (victim,), for_ms, amount)]
    if stream.below(3):  # a clean stop stores what the broker has derived meanwhile, and a kill may not
        faults.append(Fault(at_ms + for_ms, "stop", (victim,), 300))
    return faults


def draw_lost_machine(stream: Stream, mix: Mix, brokers: Sequence[str], *, after_ms: int) -> list[Fault]:
    """Create a plan in which several brokers end at about the same time, and one of them never returns."""
    at_ms, spread_ms = after_ms + stream.between(2, 4) * mix.timeout_ms, stream.pick([1, 1, 30, mix.timeout_ms])
    lost, faults = stream.pick(brokers), []
    for broker in brokers:
        if broker == lost or stream.below(5):
            kind, for_ms = stream.pick(["power-off", "power-off", "kill"]), stream.between(1, 3 * mix.timeout_ms)
            faults.append(Fault(at_ms + stream.below(spread_ms), kind, (broker,), for_ms, lasting=broker == lost))
    return faults


class _MistakeDrawing:
    """Each scenario gets its time, and adds its faults."""

    def __init__(self, stream: Stream, mix: Mix, brokers: Sequence[str], after_ms: int) -> None:
        self._stream = stream
        self._timeout_ms = mix.timeout_ms
        self._brokers = brokers
        self._first_ms = after_ms + 200
        self._last_ms = after_ms + mix.seconds * 1000 - 2 * mix.timeout_ms
        self._faults: list[Fault] = []

    def faults(self) -> list[Fault]:
        """Most later scenarios leave the first one some time. Without a majority that runs, no automatic step could go wrong."""
        stream, timeout_ms = self._stream, self._timeout_ms
        outages: list[Callable[[int], None]] = [self._outage, self._blackout, self._late_broker]
        mistakes: list[Callable[[int], None]] = [
            self._older_copies, self._damaged_files, self._torn_logs, self._unmounted_disks, self._second_founding,
            self._new_disks,
        ]  # fmt: skip
        earliest_ms = self._first_ms + 2 * timeout_ms
        last_ms = max(self._last_ms, earliest_ms)
        if not stream.below(12):
            for _ in range(4):
                stream.pick(outages)(stream.between(self._first_ms, last_ms))
            return self._faults
        stream.pick([*[self._short_leader] * 6, *mistakes])(earliest_ms + stream.below(timeout_ms // 2))
        for _ in range(stream.pick([0, 0, 1, 1, 2, 4])):
            from_ms = last_ms if stream.below(8) else earliest_ms
            stream.pick([*mistakes, *mistakes, self._short_leader, *outages])(
                stream.between(from_ms, last_ms + timeout_ms // 2)
            )
        # These scenarios leave the cluster running, so a seed has room for them beside its mistakes.
        for scenario, per_million in ((self._clone, 330_000), (self._wrong_clocks, 700_000), (self._torn_log, 400_000)):
            if stream.happens(per_million):
                scenario(stream.between(self._first_ms, stream.pick([earliest_ms, last_ms])))
        if stream.happens(250_000):
            self._two_passes(stream.between(earliest_ms, last_ms))
        return self._faults

    # parts of scenarios

    def _add(self, at_ms: int, kind: str, target: str, for_ms: int = 0, amount: int | None = None) -> None:
        amount = self._stream.between(*FAULTS[kind].amounts) if amount is None else amount
        self._faults.append(Fault(at_ms, kind, (target,), for_ms, amount))

    def _length_ms(self) -> int:
        return self._stream.between(1, self._timeout_ms * self._stream.pick([1, 1, 4, 8]) // 2)

    def _shuffled(self) -> list[str]:
        left = list(self._brokers)
        return [left.pop(self._stream.below(len(left))) for _ in self._brokers]

    def _victims(self) -> list[str]:
        count = self._stream.pick([1, 1, 1, 1, 1, 2, len(self._brokers), self._stream.between(1, len(self._brokers))])
        return self._shuffled()[:count]

    def _while_down(self, at_ms: int, victims: Sequence[str], how: str | None = None) -> dict[str, tuple[int, int]]:
        """End the victims, and sometimes other brokers before them. Return when each victim is down, and for how long.

        If only one other broker ends, it stays away for so long that the victims are elected without it.
        """
        stream = self._stream
        others = [one for one in self._shuffled() if one not in victims][: stream.pick([1, 1, 1, None, None, 0])]
        how, gap_ms = how or stream.pick(CRASHES), stream.pick([0, 50, self._timeout_ms // 2])
        ends = {broker: at_ms + turn * gap_ms for turn, broker in enumerate([*others, *victims])}
        down_ms = max(ends.values()) + (100 if how == "stop" else 1)
        lengths = {broker: self._length_ms() for broker in ends}
        if len(others) == 1:
            lengths = {broker: length_ms % self._timeout_ms for broker, length_ms in lengths.items()}
            lengths[others[0]] += stream.between(3, 7) * self._timeout_ms
        for broker, end_ms in ends.items():
            self._add(end_ms, how, broker, down_ms + lengths[broker] - end_ms)
        return {victim: (down_ms, lengths[victim]) for victim in victims}

    # scenarios

    def _outage(self, at_ms: int) -> None:
        self._add(at_ms, self._stream.pick(OUTAGES), self._stream.pick(self._brokers), self._length_ms())

    def _blackout(self, at_ms: int) -> None:
        self._while_down(at_ms, self._brokers)

    def _late_broker(self, at_ms: int) -> None:
        """All brokers end. The last one has taken records that nobody has copied, and misses the next election."""
        timeout_ms, how, (last, *others) = self._timeout_ms, self._stream.pick(CRASHES), self._shuffled()
        for other in others:
            self._add(at_ms, how, other, timeout_ms)
        self._add(at_ms + timeout_ms // 2, how, last, self._stream.between(4, 7) * timeout_ms)

    def _older_copies(self, at_ms: int) -> None:
        stream, victims = self._stream, self._victims()
        copied_ms, together, stopped = stream.between(self._first_ms, at_ms - 500), stream.below(2), not stream.below(3)
        for victim in victims:
            copied_ms = copied_ms if together else stream.between(self._first_ms, at_ms - 500)
            if stopped:
                self._add(copied_ms, "stop", victim, 200)
            self._add(copied_ms + 150, "copy-directory", victim)
        for victim, (down_ms, for_ms) in self._while_down(at_ms, victims).items():
            self._add(down_ms, "restore-directory", victim, for_ms, stream.pick([0, 0, 0, 1]))

    def _two_passes(self, at_ms: int) -> None:
        """A directory is moved in two passes, of which the first one copies it while its broker runs."""
        stream, victim = self._stream, self._stream.pick(self._brokers)
        self._add(stream.between(self._first_ms, at_ms - 500), "copy-directory", victim)
        self._add(at_ms, "merge-directory", victim, stream.between(1, 300), 0)

    def _short_leader(self, at_ms: int) -> None:
        """A broker returns with an older copy, and another one soon after it, or only when the first one leads and has new records."""
        stream, (victim, *others) = self._stream, self._shuffled()
        self._add(stream.between(self._first_ms, max(at_ms - 1000, self._first_ms)), "copy-directory", victim)
        for other in others[:1]:
            self._add(
                at_ms,
                stream.pick(["kill", "kill", "stop", *CRASHES]),
                other,
                stream.pick([0, 4, 4, 4, 5, 5]) * self._timeout_ms + 100,
            )
        self._add(at_ms + stream.between(20, 200), "restore-directory", victim, stream.between(1, 300), 0)

    def _unmounted_disks(self, at_ms: int) -> None:
        for victim, (down_ms, for_ms) in self._while_down(at_ms, self._victims()).items():
            self._add(down_ms + for_ms, "unmounted-disk", victim, self._length_ms() + self._length_ms())

    def _second_founding(self, at_ms: int) -> None:
        for turn, victim in enumerate(self._shuffled()):
            self._add(
                at_ms, "unmounted-disk", victim, 2 * self._timeout_ms + turn * self._stream.below(self._timeout_ms)
            )

    def _new_disks(self, at_ms: int) -> None:
        victims = self._victims()[: self._stream.pick([1, 1, None])]  # without most disks, little else can happen
        for victim, (down_ms, for_ms) in self._while_down(at_ms, victims).items():
            self._add(down_ms, "wipe", victim, for_ms)

    def _damaged_files(self, at_ms: int) -> None:
        stream = self._stream
        kinds = stream.some(_OF_FILES, 300_000) or _OF_FILES[:1]
        for victim, (down_ms, for_ms) in self._while_down(at_ms, self._victims()).items():
            for _ in range(stream.pick([1, 1, 2, 4])):
                self._add(down_ms, stream.pick(kinds), victim, for_ms)

    def _torn_logs(self, at_ms: int) -> None:
        """Damage where a start checks the logs, and cuts them."""
        for victim, (down_ms, for_ms) in self._while_down(at_ms, self._victims(), "power-off").items():
            self._rot(down_ms, victim, for_ms)

    def _torn_log(self, at_ms: int) -> None:
        """Damage the logs of one broker as `_torn_logs` does. The broker has had time to write, and starts again at once."""
        at_ms, victim = max(at_ms, self._first_ms + 2 * self._timeout_ms), self._stream.pick(self._brokers)
        self._add(at_ms, "power-off", victim, 10)
        self._rot(at_ms + 1, victim, 9)

    def _rot(self, at_ms: int, victim: str, for_ms: int) -> None:
        for _ in range(self._stream.between(2, 8)):
            amount = self._stream.between(*FAULTS["bit-rot"].amounts)
            self._faults.append(Fault(at_ms, "bit-rot", (victim,), for_ms, amount, repairable=True))

    def _clone(self, at_ms: int) -> None:
        original, for_ms = self._stream.pick(self._brokers), 3 * self._timeout_ms + self._length_ms()
        self._add(at_ms, "clone", original, for_ms)
        if self._stream.below(2):
            self._add(at_ms + self._stream.below(for_ms), self._stream.pick(OUTAGES), original, self._length_ms())

    def _wrong_clocks(self, at_ms: int) -> None:
        """If most clocks are ahead, all records expire, and the other mistakes can do no harm. So that is rare."""
        stream = self._stream
        at_ms = max(at_ms, self._first_ms + self._timeout_ms)  # there are records then
        for victim in self._victims()[: stream.pick([1, 1, None])]:
            by_ms = stream.pick([720, 720, 3, 9000, -720]) * _HOUR_MS
            self._add(at_ms, "clock-jump", victim, 2 * self._timeout_ms + self._length_ms(), by_ms)
            if not stream.below(3):
                self._add(at_ms + stream.below(self._timeout_ms), stream.pick(CRASHES), victim, self._length_ms())
