"""Where a follower truncates its log: behind the last record that it has in common with the leader.

A leader may crash with records that not all followers have. Its successor then gives the same offsets to other records. So an offset
does not identify a record, and each replica that has the old ones must remove them before it fetches on.

Kafka's followers once truncated to their own high watermark, since the records below it are surely committed. But a follower learns
the high watermark late. It removed committed records, and if it was elected before it had fetched them again, they were lost.

So each record has the epoch of the leader that wrote it (KIP-101). An epoch has one leader, a leader only appends, and a follower copies
in order. Thus **two logs that have a record with the same offset and epoch are equal up to that record** (`logs_match` in the models).
Each fetch names the follower's last record in this way. If the leader lacks it (`divergence`), the follower truncates (`common_end`), and
fetches again. It removes only records that the leader lacks, and the leader has all committed ones, so it removes none of those.

That is Kafka's rule, with the comparison inside of Fetch (KIP-595). It fails if a leader has lost records and does not know it, for
example because an operator has restored its disk from a backup. Then the follower may have the last copy. So here it first looks at its
own evidence:

    not `may_be_committed`                     it truncates, as after each clean election
    `may_be_committed`, and `why_leader_wins`  it sets the records aside in files for an operator, and then truncates
    `may_be_committed`, and no such reason     it keeps them and disputes the leader: the controller compares the logs, and elects again

If restored nodes have given one epoch a second leader, only the records can show it (`core/repair/comparing.py`).
A replica that a move brings back sets its old records aside in the first case, too (`core/partition/losses/truncation_guard.py`).
"""

from __future__ import annotations

from typing import TypeAlias

from tautolog.core.log.epochs import EpochCache
from tautolog.core.metadata.doubts import Doubts
from tautolog.core.runtime.protections import Protection
from tautolog.protocol.messages.fetch import EpochEndOffset

Point: TypeAlias = tuple[int, int]
"""The epoch of a record and the offset after it. Two logs that have the same point are equal up to there."""


def divergence(epochs: EpochCache, log_end: int, last_epoch: int, fetch_offset: int) -> EpochEndOffset | None:
    """On the leader: return None if it has the follower's last record, which is before `fetch_offset` and from `last_epoch`.

    Otherwise return the newest epoch that both logs can share, and where it ends in this log. The offset of such a fetch must not count
    for a commit, because the follower has other records below it (KAFKA-13141). Each fetch is compared, also if the follower had the
    same leader before: that one may have truncated its own log in an epoch between (KAFKA-7164).

    Model: `replication-elr`, `become_follower`.
    """
    epoch, end_offset = epochs.end_offset_for(last_epoch, log_end)
    assert epoch <= last_epoch, "each round goes back in the follower's log"
    # The follower has more records of that epoch than the leader (KIP-101), or the leader has none of it and names an older one (KIP-279).
    if end_offset < fetch_offset or epoch != last_epoch:
        return EpochEndOffset(epoch, end_offset)
    return None


def common_end(epochs: EpochCache, log_end: int, leader: EpochEndOffset, without: frozenset[Protection]) -> int:
    """On the follower: return the offset from which it removes its records, after the leader has found a `divergence`.

    The logs may differ even earlier, if the follower in turn lacks the epoch that the leader has named. The next fetch shows that, since
    it compares again. Each round removes records, so the rounds end.

    Model: `replication-elr`, `become_follower`.
    """
    # The epoch may end earlier here than on the leader. The records behind it are from later epochs, which the leader has just said
    # it lacks. With only the leader's offset, they would stay in place of other records for ever (KIP-279).
    _, own_end = epochs.end_offset_for(leader.epoch, log_end)
    if Protection.KIP_279_EPOCH_LOOKUP in without:
        own_end = log_end
    return min(own_end, leader.end_offset)


def may_be_committed(offset: int, end: Point, high_watermark: int, doubts: Doubts) -> bool:
    """Whether a follower has a sign that its records from `offset` to its `end` were committed, although its leader lacks them.

    Model: `replication-healing`, `truncate`.
    """
    # A leader has said that these records are committed. Only an election that was not clean, or a lost disk, can have
    # taken them from the next leader.
    if offset < high_watermark:
        return True
    # The high watermark of a follower is late, so it cannot show the opposite. But the metadata names each election that was not
    # provably clean, with the end of the winner's log (`elections_by_logs.remembered`).
    return bool(doubts.passed_over(*end))


def why_leader_wins(
    offset: int, end: Point, doubts: Doubts, *, leader_epoch: int, leader_committed: int, broker_epoch: int | None
) -> str | None:
    """Return why a follower gives up records that `may_be_committed`, as a text about the leader. None means that it disputes the leader.

    `leader_committed` is the high watermark of the leader, and `broker_epoch` that of the follower's registration.

    Model: `replication-healing`, `set_aside` and `lose_contact`.
    """
    if doubts.gave_up(*end):  # an operator has accepted this loss
        return "lacks them after an unclean election"
    if leader_committed > offset:  # consumers may have read those, so another election would only lose other records
        return "lacked them, and has committed other records at their offsets"
    just_elected = bool(doubts.elections) and doubts.elections[-1].leader_epoch == leader_epoch
    # The controller has seen this very log, and would decide the same again.
    if just_elected and broker_epoch in doubts.heard:
        return "lacks them, and has won the comparison of the logs"
    return None
