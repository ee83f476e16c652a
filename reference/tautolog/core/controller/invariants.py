"""The invariants of new metadata records. The controller checks them before it appends a batch.

A wrong record in the metadata log stays there, and every node applies it, or stops at it after each start. Before the append, a mistake
costs only an election: the controller resigns, and its successor builds its state from the log.
"""

from __future__ import annotations

from collections.abc import Sequence

from tautolog.core.errors import IllegalChange
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.records import MetadataRecord, ProducerIdsRecord, RegisterBrokerRecord, RemoteLogRecord
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.QUORUM


def check_records(image: Image, records: Sequence[MetadataRecord]) -> None:
    """Raise `IllegalChange` unless these records may follow the image."""
    remote_logs: dict[TopicIdPartition, RemoteLogRecord] = {}
    for record in records:
        if type(record) is RemoteLogRecord:  # a later one for the same partition does not follow the image
            remote_logs.setdefault((record.topic_id, record.partition_id), record)
        elif type(record) is RegisterBrokerRecord:
            _check_registration(image, record)
        elif type(record) is ProducerIdsRecord and record.next_producer_id <= image.next_producer_id:
            text = f"the producer ids from {record.next_producer_id} on are given out again"
            raise IllegalChange(text, "a producer id is given out once")
    for first in remote_logs.values():
        _check_remote_log(image, first)


def _check_registration(image: Image, record: RegisterBrokerRecord) -> None:
    known = image.brokers.get(record.broker_id)
    if known is not None and record.broker_epoch < known.epoch + (record.incarnation_id != known.incarnation_id):
        text = f"broker {record.broker_id} gets epoch {record.broker_epoch}, after {known.epoch}"
        raise IllegalChange(text, "each new process of a broker gets a higher epoch")


def _check_remote_log(image: Image, record: RemoteLogRecord) -> None:
    topic = image.by_id.get(record.topic_id)
    if topic is None:  # a restore creates it in the same batch
        return
    remote, what = topic.partitions[record.partition_id].remote, f"{topic.name}-{record.partition_id}"
    if record.segments and remote.segments and record.segments[0].base_offset != remote.end_offset:
        text = f"{what}: a remote segment begins at {record.segments[0].base_offset}, and not at {remote.end_offset}"
        raise IllegalChange(text, "remote segments follow each other without a gap")
    if 0 <= record.start_offset < remote.start_offset:
        text = f"{what}: the start goes back from {remote.start_offset} to {record.start_offset}"
        raise IllegalChange(text, "the start of a tiered partition only rises")
