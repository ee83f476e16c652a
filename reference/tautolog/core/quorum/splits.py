"""Finds a split: several nodes of one cluster were recovered (`controller/recovery.py`), and each leads its own quorum.

All these quorums have the same cluster id and founding, and each acknowledges records at the same offsets. Nothing can
merge them without a loss, so the nodes only say it aloud, and an operator decides.

A recovery leaves the places of the other voters vacant, so the leader looks at those. It tells them its epoch, and

    a node in an older epoch     keeps committed records that the leader lacks (`Member.conflict`)
    a node in the same epoch     ignores that, and knows a committed record of this epoch that the leader never sent it
    a node in a newer epoch      ignores that, too, and knows a committed record of that epoch

A node that starts, has a new disk, or is still copying the snapshot shows none of these facts. Each node
tells them in CompareNodes.

The node in the older epoch knows the split, too, because the place of the leader that it refuses is vacant in its log.
It takes neither that leader's snapshot (`committed.py`) nor its word that this disk is lost (`given_up.py`).
"""

from __future__ import annotations

from tautolog.core.quorum.quorum import Quorum
from tautolog.core.runtime.node import Address
from tautolog.core.runtime.problems import SPLIT, OwnProblem
from tautolog.core.runtime.reloading import Part

RELOAD_AFTER_EXCEPTION = Part.QUORUM


def has_other_leader(quorum: Quorum, node_id: int, committed_epoch: int) -> bool:
    """Whether this leader finds a vacant voter whose last committed record, of this epoch, is from another quorum."""
    if quorum.leader is None or node_id not in quorum.voters.vacant:
        return False
    if committed_epoch > quorum.epoch:
        return len(quorum.voters) == 1  # otherwise the other voters may just have elected a successor
    return committed_epoch == quorum.epoch and not quorum.leader.has_served(node_id)


def of_vacant_leader(quorum: Quorum) -> OwnProblem | None:
    """The split that a conflict with the leader means, if the place of that leader is vacant in this node's log."""
    address = quorum.address(quorum.leader_id) if quorum.leader_id in quorum.voters.vacant else None
    return None if address is None else problem(quorum.leader_id, address)


def problem(node_id: int, address: Address) -> OwnProblem:
    """The problem of a node that finds one of another quorum."""
    host, port = address
    text = f"finds that the cluster is split: node {node_id} at {host}:{port} is running, but belongs to another quorum"
    advice = (
        "Several nodes were recovered, and each part accepts writes of its own. Stop all nodes and keep all disks. "
        'Then follow "If the cluster is split" in the guide "Replace lost disks".'
    )
    return OwnProblem(SPLIT, text, advice)
