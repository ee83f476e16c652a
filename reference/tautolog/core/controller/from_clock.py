"""Producer ids and leader epochs that no earlier cluster at this address has used.

Clients outlive a cluster that is replaced, or restored from a backup. If the new cluster gives the id of a living
producer to another one, it acknowledges the batches of one as repetitions of the other's. If it reuses a leader epoch,
a consumer cannot notice that its offsets belong to new records. The new cluster has no record of the used numbers, so
it takes them from the wall clock, which counts faster than a cluster does.

A cluster cannot know that its machines were rolled back to a snapshot. So each block of producer ids comes from the
clock, and not only the first one.
"""

from __future__ import annotations

from typing import Final

from tautolog.core.runtime.ports import Chance
from tautolog.core.runtime.reloading import Part

RELOAD_AFTER_EXCEPTION = Part.QUORUM

PRODUCER_IDS_PER_MS: Final = 1000
FIRST_PRODUCER_IDS: Final = 2**52
"""As many ids again remain below 2^53, above which JavaScript and many parsers of JSON round numbers."""
SKIPPED_PRODUCER_IDS: Final = 1_000_000_000
"""More than lost metadata can have used. The ids that remain below 2^53 last for millions of such skips."""
EPOCH_ZERO_MS: Final = 1_672_531_200_000
"""The beginning of 2023."""
LEADER_EPOCHS: Final = range(1, 2_000_000_000)
"""These last until 2086, and leave room for elections in 31 bits."""


def producer_id(wall_ms: int) -> int:
    """The producer id that belongs to this time."""
    return wall_ms * PRODUCER_IDS_PER_MS % FIRST_PRODUCER_IDS


def block_start(wall_ms: int, next_id: int, chance: Chance, *, is_first: bool) -> int:
    """The first id of a new block. `next_id` follows the last block that the metadata knows.

    The clock can be behind `next_id`, because it is wrong now or was wrong earlier. Then the first block of a new
    controller skips the ids that a lost controller may have counted on from there. The count is random, so that two
    rollbacks to one snapshot differ. Later blocks skip nothing, or else a busy cluster would use up the ids.
    """
    of_clock = producer_id(wall_ms)
    if of_clock >= next_id:
        return of_clock
    if is_first:
        return next_id + SKIPPED_PRODUCER_IDS + chance.below(SKIPPED_PRODUCER_IDS)
    return next_id


def leader_epoch(wall_ms: int) -> int:
    """One epoch for each second. The clock is wrong if the result is not in `LEADER_EPOCHS`."""
    return (wall_ms - EPOCH_ZERO_MS) // 1000
