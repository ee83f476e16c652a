"""Runs the cleaner of one log: chooses the segments of a round, pauses it for syncs, and stops it when the log or its configs change."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import pairwise
from typing import NamedTuple

from tautolog.common.steps import ENTRY, Steps
from tautolog.core.log.compaction.cleaner import SWAP, WAIT, Round, Stopped
from tautolog.core.log.config import LogConfig
from tautolog.core.log.retention.expiry import newest_ms
from tautolog.core.log.segments.segment import Segment
from tautolog.core.runtime.ports import WhenDurable
from tautolog.core.runtime.slices import Work


class Due(NamedTuple):
    """A moment in the life of a log: its time of day, and the end of the committed records."""

    wall_ms: int
    end_offset: int


class Rounds:
    """Runs one round of cleaning at a time. `waits` says that it cannot continue before the next sync has ended."""

    def __init__(self, when_durable: WhenDurable) -> None:
        self.waits = False
        self._when_durable = when_durable
        self._round: Round | None = None
        self._config = LogConfig()  # at the begin of the round

    @property
    def running(self) -> bool:
        """Whether a round has begun and not ended."""
        return self._round is not None

    def run(self, begin: Callable[[], Round], config: LogConfig, segments: Sequence[Segment]) -> Work:
        """Continue the current round, or begin one, until it ends, waits or is stopped.

        A round waits before it replaces a segment. So a check here is enough to remove nothing by former configs (KAFKA-12840).
        """
        if self.waits:
            return
        if self._round is None:
            self._round, self._config = begin(), config
        elif _limits(config) != _limits(self._config) and not any(one.log_path.endswith(SWAP) for one in segments):
            self.stop()  # not before a replacement is complete, because there may be no next round to complete it
            return
        current = self._round
        while self._round is current:
            try:
                cost = next(current)
            except StopIteration:
                self._round = None
                return
            except BaseException:
                self._round = None
                raise
            if cost == WAIT:
                self.waits = True
                self._when_durable(partial(self._continue, current))
                return
            yield cost

    def _continue(self, waited: Round) -> None:
        if self._round is waited:
            self.waits = False

    def stop(self) -> None:
        """Stop the current round. The next one completes or repeats its work."""
        stopped, self._round, self.waits = self._round, None, False
        if stopped is not None:
            with suppress(Stopped):
                stopped.throw(Stopped())


def _limits(config: LogConfig) -> tuple[bool, int, int]:
    """The configs that say which records the cleaner may remove."""
    return config.compacts, config.min_compaction_lag_ms, config.delete_retention_ms


def choose(
    segments: Sequence[Segment], config: LogConfig, *, cleaned_to: int, last_stable_offset: int, now_ms: int
) -> Steps[list[Segment]]:
    """Return the segments for the next round. There are none if the dirty part is too small."""
    chosen: list[Segment] = []
    clean = dirty = 0
    overdue = False
    for segment, following in pairwise(segments):
        if following.base_offset > last_stable_offset:
            break
        if config.min_compaction_lag_ms:  # without a lag, a record from the future must not stop the cleaner
            yield from segment.loading_times()
            if now_ms - newest_ms(segment) < config.min_compaction_lag_ms:
                break
        chosen.append(segment)
        if following.base_offset <= cleaned_to:
            clean += segment.size
        else:
            yield from segment.loading_times()
            dirty += segment.size
            overdue = overdue or now_ms - (yield from segment.reading_first_timestamp()) > config.max_compaction_lag_ms
        yield ENTRY
    if dirty and (overdue or dirty > config.min_cleanable_dirty_ratio * (clean + dirty)):
        return chosen
    return []
