"""Replication with min.insync.replicas, Eligible Leader Replicas (ELR) and restarts that lose the end of a log.

A committed record is in the memory of every replica that must have it. It is not necessarily on any disk: Kafka
replicates records and lets the operating system flush them. After an unclean shutdown a broker may come back without
the end of its log. This does no harm while other members of the ISR have the lost records. But the ISR may shrink to
one member, and before KIP-966 this last member always stayed in the ISR. It crashed, came back without committed
records, and was elected again, because no other replica was in the ISR. Then all followers truncated their logs to its
log. This is the *last replica standing* problem.

KIP-966 has three parts. First, the high watermark advances only while the ISR has at least min.insync.replicas members.
A replica that leaves an ISR that is then too small therefore has all committed records. Second, such a replica stays
*eligible* to be the leader: it is in the ELR until the ISR is large enough again. So the ISR may become empty, and the
controller can still elect a leader. Third, a broker that registers after an unclean shutdown is removed from ISR and
ELR before it can be elected.

Two more rules protect the ISR against replicas that join it. The controller does not add a fenced broker to the ISR
(KIP-841). And an AlterPartition request names the broker epoch in which the new member had caught up. If the broker has
restarted since, it may have lost records, and the controller refuses the request (KIP-903). The partition epoch cannot
detect this, because the restart of a replica outside ISR and ELR does not change the partition's metadata.

In this model min.insync.replicas is not a number but a fixed set of *groups*: an ISR is large enough if it contains a
group. The model assumes nothing about the groups. The proof therefore covers every value of min.insync.replicas, and
also rules that count racks or data centres. The guarantees are: every member of ISR and ELR has every committed record
(`eligible_are_complete`), so an election from them never loses one. And a whole group had each committed record at the
time of the commit. Only unclean restarts remove copies (`commits_survive`), so a record survives any n - 1 of them if
min.insync.replicas is n.

The proof extends the proof of the asynchronous model. There the maximal ISR contains all replicas that can be elected.
Here it contains all of them except the ELR of its metadata record (`maximal_isr_covers_eligible`), and with a non-empty
ELR the leader cannot commit. After an unclean restart a replica no longer counts: `commitment_held` excludes replicas
that have `lost_since` since the end of an epoch, and `proposal_holds_commitments` excludes replicas whose broker epoch has
changed since the request.

The model simplifies some things. Data loss happens when the broker registers, because nobody can read its log before
that. A clean restart loses nothing and is not a step. The leader does not remember the fetch offsets of its followers
across its own restart. min.insync.replicas does not change. Kafka elects a leader from the ELR only if no member of the
ISR is alive, and the last known leader if both are empty. The model may elect from the ELR at any time, and elects
nobody if both are empty, because that last resort may lose records.
"""

from __future__ import annotations

from itertools import combinations

from tautolog_spec.language import TRUE, Bound, Configuration, Model, Reachable, Sort, exists, forall
from tautolog_spec.language.models import Facts, Sizes
from tautolog_spec.models.reasons import TWICE
from tautolog_spec.models.replication.actions import Epoch, Offset, Replica
from tautolog_spec.models.replication_elr.actions import (
    ACTIONS,
    RELATIONS,
    BrokerEpoch,
    Group,
    broker_epoch,
    commitment,
    elr,
    epoch_leader,
    isr,
    leader,
    log,
    member,
    used,
)
from tautolog_spec.models.replication_elr.invariants import INVARIANTS

MIN_ISR = 2
"""min.insync.replicas of a finite instance without the bound `MinIsr`.

The proof is valid for any value.
"""


def groups(sizes: Sizes) -> tuple[Sizes, Facts]:
    """In a finite instance the groups are all sets of min.insync.replicas replicas."""
    replicas = sizes[Replica.name]
    found = list(combinations(range(replicas), min(sizes.get("MinIsr", MIN_ISR), replicas)))
    return {Group.name: len(found)}, {member.name: frozenset((n, r) for n, group in enumerate(found) for r in group)}


NO_LEADER = "no replica uses the metadata record of an epoch without a leader; but every metadata record has a "
"leader epoch"
REDUNDANT = {
    "fence_leader updates record_epoch": NO_LEADER,
    "fence_leader updates fenced": "without it the broker would be unfenced at once; and a broker outside the ISR "
    "can be fenced at any time",
    "fence_other_broker requires ¬fenced(gone)": TWICE,
    "unfence_broker requires fenced(back)": TWICE,
    "restart_unclean requires has(replica, first_lost)": "a restart that loses nothing does no harm",
    "restart_unclean_from_elr requires fenced(replica)": "an eligible replica is not in the ISR, so the model needs no other "
    "sign that it is down",
    "restart_unclean_from_elr updates record_leader": "a replica learns from any metadata record of its epoch that it is the "
    "leader, and the first record of the epoch names it too",
    "request_isr_shrink requires ¬proposed(epoch, base)": "the leader counts the ISR that it knows in any case, and a "
    "second request could not name other replicas; Kafka's leader has at most one request in flight",
    "restart_unclean_from_elr requires elr(replica)": "a metadata record that changes nothing would do no harm; Kafka writes "
    "none",
}

MODEL = Model(
    name="replication-elr",
    title="Replication with min.insync.replicas, Eligible Leader Replicas and unclean restarts",
    description=__doc__ or "",
    relations=RELATIONS,
    initial=(
        isr.insert(..., where=lambda _: TRUE),
        broker_epoch.insert(..., ..., where=lambda _, b: forall(BrokerEpoch, lambda x: b <= x)),
        used.insert(..., where=lambda b: forall(BrokerEpoch, lambda x: b <= x)),
    ),
    actions=ACTIONS,
    invariants=INVARIANTS,
    reachable=(
        Reachable(
            "loses",
            exists(*(Offset, Epoch, Epoch, Replica), lambda o, e, c, r: commitment(o, e, c) & ~log(r, o, e)),
            "A replica lacks a committed record.",
        ),
        Reachable(
            "isr_is_empty",
            exists(*(Offset, Epoch, Epoch), commitment) & ~exists(Replica, isr) & exists(Replica, elr),
            "The ISR is empty, and an eligible replica has a committed record.",
        ),
        Reachable(
            "elects_eligible",
            exists(*(Replica, Replica, Epoch), lambda r, n, e: leader(r) & elr(n) & epoch_leader(e, n)),
            "The former leader is eligible while another replica is the leader.",
        ),
    ),
    configurations=(
        Configuration(
            {"Replica": 2, "Epoch": 2, "PartitionEpoch": 3, "Offset": 1, "BrokerEpoch": 3},
            distinct=53_253,
            depth=20,
            unreached=("premise of isr_is_alive",),
        ),
        Configuration(
            {"Replica": 2, "Epoch": 2, "PartitionEpoch": 4, "Offset": 1, "BrokerEpoch": 2},
            distinct=481_421,
            depth=24,
            nightly=True,
        ),
    ),
    frame=groups,
    bounds=(Bound("MinIsr", Sort("MinIsr"), optional=True),),
    redundant=REDUNDANT,
    proved=True,
)
