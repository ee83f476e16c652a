"""The records of consumer groups are byte for byte those of Apache Kafka 4.3.0."""

from __future__ import annotations

import pytest

from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.epoch_member import Assignment, MemberState
from tautolog.core.groups.epoch_records import EpochKey, RecordKind
from tautolog.core.groups.loading import read_key
from tautolog.protocol.records.errors import RecordsError

KEEP = "00046b656570"
MEMBER = KEEP + "0016" + "41" * 22
TOPIC = "03062785 0f7d4676 9a7a286e 69f68c94"
WRITTEN_BY_KAFKA = {
    "epoch": ("0003" + KEEP, "0000 00000002 010008 f4be671bf53a098b"),
    "epoch-without-topics": ("0003" + KEEP, "0000 00000005 00"),
    "static-member-with-expression": (
        "0005" + MEMBER,
        "0000 05696e7374 057261636b 0261 0b2f3132372e302e302e31 01 05782e2a74 0000ea60 0672616e6765 01000100",
    ),
    "classic-member": (
        "0005" + MEMBER,
        (
            "0000 00 00 0263 0b2f3132372e302e302e31 02097833383930372e74 01 00004e20 00 010027 01 00004e20 02 0672616e6765 "
            "19 00010000000100087833383930372e74ffffffff00000000 00 00"
        ),
    ),
    "assignment-epoch": ("0006" + KEEP, "0000 00000003 010008 000001a2a951e453"),
    "target": ("0007" + MEMBER, f"0000 02 {TOPIC} 03 00000002 00000003 00 00"),
    "no-target": ("0007" + MEMBER, "0000 01 00"),
    "revoking": (
        "0008" + MEMBER,
        (
            f"0000 00000001 00000001 01 02 {TOPIC} 03 00000000 00000001 010009 03 00000001 00000001 "
            f"02 {TOPIC} 03 00000002 00000003 010009 03 00000001 00000001 00"
        ),
    ),
    "waiting": ("0008" + MEMBER, "0000 00000002 00000000 02 01 01 00"),
}


@pytest.mark.parametrize(("key", "value"), WRITTEN_BY_KAFKA.values(), ids=WRITTEN_BY_KAFKA)
def test_records_are_read_and_written_as_in_kafka(key, value):
    raw_key, raw = bytes.fromhex(key), bytes.fromhex(value)
    group = ConsumerGroup("keep")
    known = read_key(raw_key)
    assert isinstance(known, EpochKey)
    group.learn(known, raw)
    assert group.unwritten == [(raw_key, raw)]
    for length in range(len(raw)):
        with pytest.raises(RecordsError):
            ConsumerGroup("keep").learn(known, raw[:length])


def test_topics_of_an_expression_are_read():
    group = ConsumerGroup("keep")
    raw = bytes.fromhex("0000 03 0261 0262 0000000000000582 000001a2a951df89 00")
    group.learn(EpochKey(RecordKind.MATCHES, "keep", "x.*t"), raw)
    assert group.matches == {"x.*t": ("a", "b")}


def test_assignment_of_an_older_kafka_allows_commits_of_each_epoch():
    raw = bytes.fromhex(f"0000 00000004 00000003 00 02 {TOPIC} 02 00000001 00 01 00")
    group = ConsumerGroup("keep")
    group.learn(EpochKey(RecordKind.ASSIGNMENT, "keep", "a"), raw)
    place = bytes.fromhex(TOPIC), 1
    assert group.assignments["a"] == Assignment(4, 3, MemberState.STABLE, {place: 0})
    assert group.may_commit("a", 3, [place])
