"""Finds the uncommitted records that a broker must report as possibly acknowledged, although the faults were within the guarantees.

A replica returns with a tail that the winner of an election by the logs lacks. In two cases, it sees the same as if the winner had lost
acknowledged records:

* Without `--fsync always`, a power cut has taken this replica's notes of its commits, or has hit the replicas that should be complete.
* This replica should be complete, and the winner's log ends in a newer epoch, but not in the last one. A leader of the last epoch may have
  committed the tail, and the winner may run with a copy from before that.

This excuses no loss: the checks of each step fail if a leader lacks a committed record.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from tautolog.core.log import aside
from tautolog.core.metadata.doubts import DoubtfulElection
from tautolog.sim.server_process import ServerProcess


def tails(brokers: Sequence[ServerProcess], unsynced: Collection[int]) -> Iterator[tuple[str, str]]:
    """Yield the broker and the folder of each such entry. `unsynced` has the brokers that have lost their power with late syncs."""
    for process in (one for one in brokers if one.node is not None):
        for entry in process.node.replicas.aside.entries.values():
            topic = process.node.image.by_id.get(entry.topic_id)
            if topic is None or not (entry.acknowledged and entry.why.startswith("leader ")):
                continue
            epoch = max((batch.leader_epoch for batch, _ in aside.batches(process.disk.copy(), entry)), default=-1)
            elections = topic.partitions[entry.partition].doubts.elections
            if any(leaves_doubt(one, process.node.node_id, (epoch, entry.end_offset), unsynced) for one in elections):
                yield process.name, entry.folder


def leaves_doubt(election: DoubtfulElection, node_id: int, end: tuple[int, int], unsynced: Collection[int]) -> bool:
    """Whether an election is one of the two cases for a replica. `end` has the last epoch and the end offset of its tail."""
    if election.lacked(*end):
        return node_id in unsynced or (election.after_crash and any(one in unsynced for one in election.trusted))
    return 0 <= end[0] < election.last_epoch and election.leaders_between and node_id in election.trusted
