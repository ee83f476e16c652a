"""Says why moves make no progress. The commands that wait for moves use this, and so does `cluster health`."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from tautolog.client.admin.placement import Move, new_replicas
from tautolog.client.reading.partitions import NOBODY
from tautolog.common.text import size
from tautolog.core.free_space import FreeSpace
from tautolog.protocol.topic_partition import TopicPartition


def lack_of_space(space: FreeSpace) -> Iterator[str]:
    """One clause for each broker that cannot take what is planned for it."""
    for node_id in space.overfull:
        yield (
            f"broker {node_id} needs {size(space.planned[node_id])} for its new replicas, "
            f"but its disk has free space for only {size(space.usable[node_id])}"
        )


def obstacles(
    moves: Collection[Move], running: Collection[int], leaders: Mapping[TopicPartition, int], space: FreeSpace
) -> list[str]:
    """What keeps these moves from ending until somebody acts."""
    down = sorted({node_id for move in moves for node_id in move.added}.difference(running))
    found = [f"broker {node_id} is down" for node_id in down]
    offline = [move for move in moves if leaders.get(move.topic_partition) == NOBODY]
    found += (f"{move.topic}:{move.index} has no leader to copy from" for move in offline[:1])
    return [*found, *lack_of_space(space.after(new_replicas(moves)))]


def guess(*, throttled: bool) -> str:
    """The usual reason if there is no obstacle."""
    if throttled:
        return "clients may be writing faster than the throttle allows; run the command again with a higher --throttle"
    return (
        "clients may be writing faster than the network or a throttle allows, "
        "or one of the remaining replicas is out of sync; see tautolog cluster health"
    )
