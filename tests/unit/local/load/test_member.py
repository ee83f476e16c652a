"""A member must not record an old answer as a new one. The checkers would report a lost commit."""

import json
from unittest.mock import Mock

from kafka import TopicPartition
from kafka.errors import KafkaTimeoutError

from tautolog.history.file import HistoryFile
from tautolog.local.load.member import Member


def test_late_answer_to_an_earlier_call_is_not_recorded(tmp_path):
    consumer = Mock(config={"client_id": "consumer-1", "group_id": "group"})
    consumer.committed.side_effect = [KafkaTimeoutError(), 286, 292]
    with HistoryFile(tmp_path / "history.jsonl") as recorder:
        member = Member(consumer, recorder, "orders")
        for _ in range(2):
            member._read_committed(TopicPartition("orders", 0))
    events = map(json.loads, recorder.path.read_text().splitlines())
    assert [event["value"] for event in events if event["type"] == "ok"] == [{"orders-0": 292}]
