"""Replication of one partition as published with KIP-320: a controller, replicas, leader epochs, a synchronous ISR.

This is the state machine of the published TLA+ specification, with the same states. The number of states can therefore
be compared with the number that TLC reports. The model has 39,619 distinct states for
three replicas, logs of two records, two records in all and leader epochs 0 and 1.

A controller keeps the leader and the in-sync replicas (ISR) in a quorum. It sends both to all replicas with a new
leader epoch. Requests are never lost, but they may arrive late or never. A leader appends records. A follower fetches
from the replica that it believes to be the leader. A record is committed when every member of the leader's ISR has it.
A replica that becomes a follower truncates its log to the point where it matches the leader's log.

Bugs of three generations can be switched on. Before KIP-101 a follower truncated its log to its own high watermark,
which lags behind. Since KIP-101 it asks the leader for the end offset of its last epoch. If the leader never had that
epoch, one request was not enough (KIP-279). And a replica that was no longer the leader could still answer (KIP-320).

Two facts carry the proof. While all members of a leader's ISR stay in its epoch, this ISR contains every replica that
can be elected (`local_isr_covers`), so they all have a record when it is committed. And a follower truncates only for a
leader of a later epoch, which has every record that was committed up to this epoch (`leader_has_chosen`).
"""

from __future__ import annotations

from tautolog_spec.language import (
    TRUE,
    Bound,
    Configuration,
    Model,
    Reachable,
    exists,
)
from tautolog_spec.models.kip_320.actions import (
    ACTIONS,
    RELATIONS,
    Epoch,
    Offset,
    Record,
    Replica,
    committed,
    follows,
    quorum_isr,
)
from tautolog_spec.models.kip_320.invariants import INVARIANTS
from tautolog_spec.models.reasons import TWICE

BEHIND = (
    "shrink_isr requires ¬(follows(follower, leader) ∧ at(follower, epoch)) ∨ (∃ o: Offset. (∃ record: Record, epoch: Epoch. "
    "log(leader, o, record, epoch)) ∧ ¬(∃ record: Record, epoch: Epoch. log(follower, o, record, epoch)))"
)
OF_THE_EPOCH = "a replica always follows the announced leader of its epoch, so the equal epochs already say this"
REDUNDANT = {
    "fetch requires follows(follower, leader)": OF_THE_EPOCH,
    "expand_isr requires follows(follower, leader)": OF_THE_EPOCH,
    "become_follower requires follows(leader, leader)": OF_THE_EPOCH,
    "expand_isr requires quorum_leader(leader)": "the leader of the latest epoch is always the leader in the quorum",
    "fence_leader updates request_isr": "no replica works in an epoch without a leader, and the next epoch has the "
    "same ISR",
    "advance_high_watermark requires ¬committed(leader, offset)": TWICE,
    "shrink_isr requires local_isr(leader, follower)": TWICE,
    BEHIND: "a leader may remove a follower that has caught up, as if it had done so before the follower caught up",
    "expand_isr requires ¬local_isr(leader, follower)": TWICE,
}

MODEL = Model(
    name="kip-320",
    title="The published model of KIP-320",
    description=__doc__ or "",
    relations=RELATIONS,
    initial=(quorum_isr.insert(..., where=lambda _: TRUE),),
    actions=ACTIONS,
    invariants=INVARIANTS,
    reachable=(
        Reachable("commits", exists(Replica, Offset, committed), "A record is committed."),
        Reachable(
            "two_leaders",
            exists(Replica, Replica, lambda a, b: (a != b) & follows(a, a) & follows(b, b)),
            "Two replicas believe to be the leader.",
        ),
    ),
    bounds=(
        Bound("LogSize", Offset),
        Bound("MaxRecords", Record),
        Bound("MaxLeaderEpoch", Epoch, extra=1, least=0),
    ),
    configurations=(
        Configuration({"Replica": 3, "LogSize": 2, "MaxRecords": 2, "MaxLeaderEpoch": 1}, distinct=39_619, depth=22),
        Configuration({"Replica": 2, "LogSize": 2, "MaxRecords": 2, "MaxLeaderEpoch": 3}, distinct=28_939, depth=22),
        Configuration({"Replica": 3, "LogSize": 1, "MaxRecords": 1, "MaxLeaderEpoch": 2}, distinct=97_531, depth=22),
    ),
    redundant=REDUNDANT,
    proved=True,
)
