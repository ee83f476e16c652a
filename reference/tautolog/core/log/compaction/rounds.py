"""A round of compaction: which segments it takes, and how it pauses, so that the broker serves requests in between."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple, TypeAlias

from tautolog.common.steps import ENTRY, Steps
from tautolog.core.log.config import LogConfig
from tautolog.core.log.corruption.time_index import loading_times
from tautolog.core.log.retention.expiry import is_discarded, newest_ms
from tautolog.core.log.segments.segment import Segment
from tautolog.core.runtime.jumps import Expiry

WAIT: Final = -1

Round: TypeAlias = Generator[int, None, None]
"""The steps of a round. Each one yields its cost (see `slices`), or `WAIT`.

After `WAIT` the round continues when all data that was written before is durable.
"""


class Stopped(BaseException):
    """Ends a round at the point where it has paused."""


class Due(NamedTuple):
    """The moment at which maintenance became due: the measure of ages, and the end of the committed records then."""

    expiry: Expiry
    end_offset: int


def choose(
    segments: Sequence[Segment], config: LogConfig, *, cleaned_to: int, last_stable_offset: int, expiry: Expiry
) -> Steps[list[Segment]]:
    """Return the segments for the next round. There are none if the dirty part is too small."""
    chosen: list[Segment] = []
    clean = dirty = 0
    overdue = False
    for segment, following in pairwise(segments):
        if following.base_offset > last_stable_offset:
            break
        if config.min_compaction_lag_ms:  # without a lag, a record from the future must not stop the cleaner
            yield from loading_times(segment)
            if not expiry.reaches(newest_ms(segment), config.min_compaction_lag_ms) and not is_discarded(segment):
                break
        chosen.append(segment)
        if following.base_offset <= cleaned_to:
            clean += segment.size
        else:
            yield from loading_times(segment)
            dirty += segment.size
            if not overdue:  # an early round loses nothing, so each jump of the date counts here
                overdue = expiry.now_ms - (yield from segment.reading_first_timestamp()) > config.max_compaction_lag_ms
        yield ENTRY
    if dirty and (overdue or dirty > config.min_cleanable_dirty_ratio * (clean + dirty)):
        return chosen
    return []
