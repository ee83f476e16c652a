"""The work that is due in the log of a replica: retention, checkpoints, compaction, syncs and the removal of files."""

from __future__ import annotations

from collections.abc import Iterator

from tautolog.core.partition.produce.flushes import NEVER
from tautolog.core.runtime.clock import ExpiryCheck
from tautolog.invariants.observer import Due, Replica
from tautolog.invariants.progress.facts import Facts


def due(replica: Replica, facts: Facts) -> Iterator[Due]:
    """The work of one log. A replica that has failed does none."""
    if (replica.committed.topic, replica.committed.partition) in replica.node.broker.replicas.failures:
        return
    yield from _expired_segment_is_deleted(replica, facts)
    yield from _committed_records_get_a_checkpoint(replica, facts)
    yield from _cleaner_keeps_running(replica, facts)
    yield from _records_are_synced(replica)


def _expired_segment_is_deleted(replica: Replica, facts: Facts) -> Iterator[Due]:
    """Retention deletes the first segment within one of its intervals, or the disk would fill."""
    broker = replica.node.broker
    # The end of a run checks that neither of these two waits lasts for ever.
    awaits_store = broker.tiering.evidence.is_awaited((replica.committed.topic, replica.committed.partition))
    if awaits_store or broker.confirmed.is_awaited:
        return
    if _first_segment_has_expired(replica):
        # The cleaner can join it with younger records. It is then another segment, which expires later.
        offsets = " to ".join(str(segment.base_offset) for segment in replica.log.segments[:2])
        limit_ms = facts.max_config("log.retention.check.interval.ms")
        yield f"the expired segment at offset {offsets} is not deleted", limit_ms


def _first_segment_has_expired(replica: Replica) -> bool:
    """Whether the first segment is beyond the retention by size or by time, and nothing else holds it."""
    log = replica.log
    config = log.local.config
    is_tiered = config.remote_storage_enable
    if is_tiered:
        config = config.local
    has_limit = config.retention_ms >= 0 or config.retention_bytes >= 0
    if not (config.deletes and has_limit and log.segments):
        return False
    first = log.segments[0]
    is_active = len(log.segments) == 1
    end = replica.end if is_active else log.segments[1].base_offset
    entries = replica.between(0, end)
    if not entries or end > replica.high_watermark:
        return False
    if first.base_offset < replica.start:
        return False  # the copy of the log lacks the batches below the start, which may have any timestamp
    if is_tiered and _tiering_holds(replica, end):
        return False
    if 0 <= config.retention_bytes <= log.local.size_bytes - first.size:
        return True
    broker = replica.node.broker
    # Whether the doubts about a clock end is the subject of `tests/simulation/core/test_clocks.py`.
    deletes_by_time = broker.clock.may_expire and (is_tiered or replica.leads)
    newest_ms = max(entry.batch.max_timestamp for entry in entries)
    if is_active or not deletes_by_time or newest_ms < 0:
        return False
    return 0 <= config.retention_ms < broker.clock.expiry(ExpiryCheck.LOGS).age_ms(newest_ms)


def _tiering_holds(replica: Replica, end: int) -> bool:
    """Whether a tiered log must still keep its local segment that ends at this offset."""
    if end > replica.partition.remote.end_offset:
        return True  # it waits for the upload
    if not replica.committed.has(replica.entries[-1]):
        return True  # it waits for the truncation of records that may differ from the published ones
    # It waits for a checkpoint, which is written when its records are committed.
    return end > replica.log.checkpoints.written.segment and replica.high_watermark < replica.end


def _committed_records_get_a_checkpoint(replica: Replica, facts: Facts) -> Iterator[Due]:
    """A log whose records are all committed gets a checkpoint within one interval, so that a recovery is short."""
    log = replica.log
    if len(replica.node.replicas) > log.local.limits.checkpoints_at_once:
        return  # busier logs may always come first
    needs_checkpoint = log.checkpoints.unscanned and log.checkpoints.recovery_point < replica.end
    if needs_checkpoint and replica.high_watermark == replica.end:
        yield no_checkpoint(replica.end), facts.max_config("log.flush.offset.checkpoint.interval.ms")


def no_checkpoint(end_offset: int) -> str:
    """The sentence for a checkpoint that is due."""
    return f"the records below offset {end_offset} get no checkpoint"


def _cleaner_keeps_running(replica: Replica, facts: Facts) -> Iterator[Due]:
    """While a broker has a compacted log, its cleaner visits some log after each backoff."""
    broker = replica.node.broker
    config = replica.log.local.config
    if not config.compacts or not broker.config.get_bool("log.cleaner.enable"):
        return
    if config.min_compaction_lag_ms and not broker.clock.may_expire:
        return  # it cannot tell which records are old enough
    if broker.confirmed.is_awaited:
        return  # its configs may be outdated; the end of a run checks that this wait ends
    replicas = replica.node.replicas.values()
    if facts.disturbances.awaits_sync and any(other.log.compaction.awaits_sync for other in replicas):
        return  # the round of some log cannot continue before the sync has ended
    limit_ms = facts.max_config("log.cleaner.backoff.ms")
    yield f"the cleaner does not run again after {facts.cleaner_visits} visits", limit_ms


def _records_are_synced(replica: Replica) -> Iterator[Due]:
    """With `flush.ms`, each record is synced within that time."""
    flush_ms = replica.log.local.config.flush_ms
    if flush_ms == NEVER:
        return
    if len(replica.configs) > 1:
        return  # a record may have been appended under another config
    if not replica.is_durable(replica.end):
        yield f"offset {replica.durable_end} is not synced", max(flush_ms, 0)


def deleted_files_go(facts: Facts) -> Iterator[Due]:
    """The files of a deleted replica are removed at once."""
    if not facts.deleted_folders:
        return
    if facts.disturbances.disk_has_refused:
        return  # after an error, the files stay until the next start
    facts.forget_removed_folders()
    # A former replica waits for its leader, or for an operator.
    former_replicas = facts.node.broker.replicas.logs.former_replicas.folders
    for folder in facts.deleted_folders:
        if folder not in former_replicas:
            yield f"the files of the deleted replica {folder} stay", 0
