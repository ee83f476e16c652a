"""Bugs of replication, fetch sessions and transactions that show only if a leader moves or a message is late.

The runs of `swarm` with the focus `moves` must find each one.
"""

from tautolog.core.api import _verified, list_offsets
from tautolog.core.partition import reads
from tautolog.core.partition.fetcher import Fetcher
from tautolog.core.partition.fetches import Fetches
from tautolog.core.partition.flushes import Flushes
from tautolog.core.partition.followers import Followers
from tautolog.core.partition.in_sync import InSync
from tautolog.core.partition.isr_changes import IsrChanges
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.refused import RefusedBatches
from tautolog.core.partition.sessions import Asked, Sessions, Wanted
from tautolog.core.transactions.coordinator import TransactionCoordinator
from tautolog.core.transactions.markers import Markers
from tautolog.core.transactions.transaction import Transaction
from tautolog.core.transactions.verification import Verification

from .loading import Edit


def _edit(function, old, new, message):
    return Edit(function, old, new, "swarm", message)


QUICK = {
    "leader_does_not_fence_its_followers": _edit(
        InSync.fences, "return True", "return False", "would accept a fetch of epoch"
    ),
    "refused_follower_does_not_ask_again": _edit(
        Fetcher._refused, "self._later(partition, RETRY_MS)", "pass", "does not ask for offset"
    ),
    "followers_are_not_told_of_appends": _edit(Partition.announce, "if self.sessions:", "if False:", "waits, although"),
    "new_leader_tells_its_old_end": _edit(
        list_offsets._look_up, "timestamp == LATEST and unknown", "False", "an earlier leader had"
    ),
    "proposal_has_no_broker_epochs": _edit(
        IsrChanges._propose, "if node in state.progress", "if False", "is proposed with -1"
    ),
    "session_takes_any_epoch": _edit(Sessions.take, "session.epoch != epoch", "False", "out of turn"),
}

MORE = {
    "late_fetch_answer_is_used": _edit(
        Fetcher._taking,
        " or self._asked.get(key) != (partition.leader_epoch, partition.log_end_offset)",
        "",
        "the answer to an earlier fetch",
    ),
    "failed_fetch_keeps_its_session": _edit(
        Fetcher._fetched, "Failure):\n            self._session_epoch = 0", "Failure):", "does not ask for offset"
    ),
    "failed_fetch_is_not_repeated": _edit(
        Fetcher._fetched,
        "self._runtime.after(0 if outcome.kind is FailureKind.RESET else pause_ms, self._start)",
        "pass",
        "no fetch goes to",
    ),
    "leader_ignores_the_limit_of_a_partition": _edit(Followers._news, "min(left, limit)", "left", "but has asked for"),
    "failed_read_is_not_repeated": _edit(
        Followers._news,
        "self._runtime.after(READ_AGAIN_MS, partial(session.notify, partition))",
        "pass",
        "not repeated",
    ),
    "requests_wait_across_epochs": _edit(
        Partition._step_down,
        "awaited, self._awaited, self._flushed = self._awaited + self._flushed, deque(), deque()",
        "awaited = []",
        "still waits after its end",
    ),
    "same_leader_keeps_its_followers": _edit(
        Partition.update, "if led and new_epoch:", "if led and not self.leads:", "still count after its end"
    ),
    "unknown_epoch_is_no_divergence": _edit(
        Partition.check_follower, "epoch != wanted.last_fetched_epoch or ", "", "would accept a fetch"
    ),
    "deleted_records_hide_a_divergence": _edit(
        Partition.check_follower, "if has_older and", "if False and", "would accept a fetch"
    ),
    "refused_batch_is_overtaken": _edit(RefusedBatches.admit, "return False", "pass", "which was refused"),
    "flush_messages_count_single_batches": _edit(
        Flushes.appended, "end_offset - self._covered_to >=", "end_offset - first_offset >=", "flush.messages is 3"
    ),
    "consumer_is_not_told_of_a_divergence": _edit(
        reads.read_partition, "epoch < wanted.last_fetched_epoch or end < offset", "False", "the record before has"
    ),
    "session_reads_the_next_topic": _edit(
        Fetches._read, "partition.topic_id != wanted.topic_id", "False", "a fetch of a deleted topic"
    ),
    "session_hides_the_high_watermark": _edit(Wanted.changed, "return moved or ", "return ", "is not told"),
    "session_starves_a_partition": _edit(
        Asked.answer, "session.wanted[key] = session.wanted.pop(key)", "pass", "records of other partitions"
    ),
    "replaced_producer_repeats_its_init": _edit(
        TransactionCoordinator.init, " if known_as[0] != NO_ID else NO_EPOCH", "", "must get PRODUCER_FENCED"
    ),
    "replaced_producer_follows_to_the_next_id": _edit(
        TransactionCoordinator._replace_id, "if known_as[0] == NO_ID:", "if False:", "must get"
    ),
    "next_producer_id_is_not_used": _edit(
        Transaction.completed, "self.next_producer_id < 0", "True", "cannot begin a transaction"
    ),
    "marker_for_an_unknown_partition_counts": _edit(
        Markers._written,
        "ErrorCode.INVALID_PRODUCER_EPOCH}",
        "ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}",
        "has no committed marker",
    ),
    "transaction_begins_with_a_gap": _edit(
        _verified.verified, "if adds and not known", "if False and not known", "begins a transaction with sequence"
    ),
    "marker_is_not_repeated": _edit(
        Markers._written, "self._runtime.after(ending.pause_ms, again)", "pass", "does not go on"
    ),
    "late_verification_passes_a_marker": _edit(
        Verification._answered, "question.producer_id in self._outdated or ", "", "before the marker"
    ),
    "late_verification_passes_a_new_leader": _edit(
        Verification._answered, " or self._leader_epochs(question) != question.leader_epochs", "", "in the leader epoch"
    ),
}
