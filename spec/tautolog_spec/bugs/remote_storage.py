"""Bugs of tiered storage in Apache Kafka (KIP-405) and Redpanda."""

from __future__ import annotations

from tautolog_spec.bugs.bug import Bug
from tautolog_spec.fixes import Fix

SMALLEST = {"Replica": 1, "Offset": 1, "Epoch": 1, "Upload": 1}
KAFKA = "https://github.com/apache/kafka/pull/"
REDPANDA = "https://github.com/redpanda-data/redpanda/"

BUGS: tuple[Bug, ...] = (
    Bug(
        fix=Fix.REMOTE_COPY_BEFORE_DELETE,
        title="Retention deletes a segment before its upload",
        description="Local retention did not wait for the upload. If it was faster, the records were neither on a disk nor "
        "in the store. Now the list of uploaded segments is replicated, and each replica deletes only those.",
        reported=f"Redpanda, {REDPANDA}issues/1686, {REDPANDA}pull/2680",
        model="remote-storage",
        guarantee="committed_is_readable",
        bounds=SMALLEST,
        steps=4,
        obligation="consecution delete_local committed_is_readable",
    ),
    Bug(
        fix=Fix.REMOTE_UNIQUE_KEYS,
        title="A late upload overwrites a published segment",
        description="Two leaders of a partition had cut its log into different segments. Both uploaded a segment with the "
        "same first offset, and so with the same name. The shorter one could arrive last and replace the longer one, "
        "whose offsets were in the manifest.",
        reported=f"Redpanda, {REDPANDA}issues/3272, {REDPANDA}pull/3365",
        model="remote-storage",
        guarantee="committed_is_readable",
        bounds={**SMALLEST, "Offset": 2, "Upload": 2},
        steps=13,
        obligation="consecution overwrite_object published_is_stored",
    ),
    Bug(
        fix=Fix.KAFKA_15351_REMOTE_START,
        title="A restart hides the remote segments",
        description="The last replica of a partition restarted, and took the first offset of its first local segment as "
        "the start offset. So consumers could no longer read the records that were only in the store.",
        reported=f"KAFKA-15351, {KAFKA}14301",
        model="remote-storage",
        guarantee="leader_serves_committed",
        bounds={**SMALLEST, "Epoch": 2},
        steps=10,
        obligation="consecution elect_leader leader_serves_committed",
    ),
    Bug(
        fix=Fix.KAFKA_15352_START_BEFORE_DELETE,
        title="An object is deleted before the start offset passes it",
        description="Retention first deleted the remote segments, and then moved the start offset. A fetch between the two "
        "steps asked for an offset in the log that the leader could not serve.",
        reported=f"KAFKA-15352, {KAFKA}14349; the same order in Redpanda, {REDPANDA}pull/10099",
        model="remote-storage",
        guarantee="committed_is_readable",
        bounds=SMALLEST,
        steps=11,
        obligation="consecution delete_segment deleted_is_dead",
    ),
    Bug(
        fix=Fix.REMOTE_COMMITTED_ONLY,
        title="The store gets records that are not committed",
        description="Uploads ended at the last stable offset. With `acks=1` and no open transaction, this offset could be "
        "above the committed one. A later leader could truncate such records, but a remote segment is never truncated.",
        reported=f"Redpanda, {REDPANDA}pull/18285",
        model="remote-storage",
        guarantee="published_is_committed",
        bounds=SMALLEST,
        steps=6,
        obligation="consecution start_upload current_upload_is_committed",
    ),
)
