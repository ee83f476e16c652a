"""What resets and restores mean for an open partition. `group/opening.py` finds that out, and the other parts read it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

import attrs

from tautolog.worker.message import Message
from tautolog.worker.store.facts import EarlierTopic
from tautolog.worker.store.passes import NO_PASSES, Passes


@attrs.define
class Usage:
    """What a handler was seen to do, which the commits of all its partitions say. None is ever unset.

    Attributes:
        once: It uses `once`.
        sent: It sends records with automatic ids.
        letters: With "inbox": it has had dead letters. Their redriven copies outlast a deletion of their topic.

    """

    once: bool = False
    sent: bool = False
    letters: bool = False


async def _never() -> bool:
    return False


@attrs.define(kw_only=True)
class Past:
    """The defaults are those of a partition to which nothing has happened.

    Attributes:
        usage: That of the handler.
        is_exact: The store commits each effect with its offset.
        may_hold_once: The store may be the database of `once`.
        has_user_ids: The handler has `id=`.
        restarts: That number of the `PartitionFact`, at the opening.
        old_end: A record below this offset gets the id of its place, because a redriven copy of it may exist.
        passes: The resets of the subscription's topic that concern ids without a place.
        earlier_topics: The replaced topics whose ids from `id=` and `once` count, too.
        admits: If the topic was replaced: whether these fetched messages may run. If not, the worker stops.
        was_reset: Await it before each write to the store, and write nothing if it is true (`group/standstills.py`).
        is_void: The store or the commit has changed under this worker, so nothing more may be saved.

    """

    usage: Usage = attrs.Factory(Usage)
    is_exact: bool = False
    may_hold_once: bool = False
    has_user_ids: bool = False
    restarts: int = 0
    old_end: int = 0
    passes: Passes = NO_PASSES
    earlier_topics: tuple[EarlierTopic, ...] = ()
    admits: Callable[[Sequence[Message]], bool] | None = None
    was_reset: Callable[[], Awaitable[bool]] = _never
    is_void: bool = False

    @property
    def holds_once(self) -> bool:
        """Whether a restore of the store takes the effects of `once` back."""
        return self.may_hold_once and self.usage.once

    @property
    def holds_effects(self) -> bool:
        """Whether the worker goes back after a restore of its store."""
        return self.is_exact or self.holds_once
