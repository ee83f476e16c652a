"""The records of share groups are byte for byte those of Apache Kafka 4.3.0."""

from __future__ import annotations

import pytest

from tautolog.core.groups.loading import read_key
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.share.records import ShareKey
from tautolog.protocol.records.errors import RecordsError

NAME = "share-group-members.group"
GROUP = "0019" + NAME.encode().hex()
MEMBER = GROUP + "0016" + "42" * 22
TOPIC_NAME = "1a" + b"share-group-members.topic".hex()
TOPIC = "e0c598f7 1dd74231 9a738209 d8b3b119"
OTHER_NAME = "1a" + b"share-group-offsets.other".hex()
OTHER = "6953e4d7 dd554670 862dae09 5e83d976"
WRITTEN_BY_KAFKA = {
    "member": ("000a" + MEMBER, f"0000 0272 0262 0b2f3132372e302e302e31 02 {TOPIC_NAME} 00"),
    "member-without-rack": ("000a" + MEMBER, f"0000 00 0261 0b2f3132372e302e302e31 02 {TOPIC_NAME} 00"),
    "epoch": ("000b" + GROUP, "0000 00000002 9ef23e8dbddddb4e 00"),
    "assignment-epoch": ("000c" + GROUP, "0000 00000002 010008 000001a2a9f7ca7a"),
    "no-target": ("000d" + MEMBER, "0000 01 00"),
    "target": ("000d" + MEMBER, f"0000 02 {TOPIC} 02 00000000 00 00"),
    "nothing-assigned": ("000e" + MEMBER, "0000 00000002 00000000 00 01 00"),
    "assigned": ("000e" + MEMBER, f"0000 00000003 00000002 00 02 {TOPIC} 02 00000000 00 00"),
    "initializing": ("000f" + GROUP, f"0000 02 {TOPIC} {TOPIC_NAME} 02 00000000 00 01 01 00"),
    "initialized": ("000f" + GROUP, f"0000 01 02 {TOPIC} {TOPIC_NAME} 02 00000000 00 01 00"),
    "deleting": ("000f" + GROUP, f"0000 01 02 {OTHER} {OTHER_NAME} 02 00000000 00 02 {TOPIC} {TOPIC_NAME} 00 00"),
}


@pytest.mark.parametrize(("key", "value"), WRITTEN_BY_KAFKA.values(), ids=WRITTEN_BY_KAFKA)
def test_records_are_read_and_written_as_in_kafka(key, value):
    raw_key, raw = bytes.fromhex(key), bytes.fromhex(value)
    group = ShareGroup(NAME)
    known = read_key(raw_key)
    assert isinstance(known, ShareKey)
    group.learn(known, raw)
    assert group.unwritten == [(raw_key, raw)]
    for length in range(len(raw)):
        with pytest.raises(RecordsError):
            ShareGroup(NAME).learn(known, raw[:length])
