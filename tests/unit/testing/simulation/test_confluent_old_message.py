"""The messages for old versions of confluent-kafka take the same arguments as those of the installed one."""

import confluent_kafka
import pytest

from tautolog.testing.simulation.runtime.confluent.old_message import Message

METHODS = "topic partition offset key value headers error timestamp latency leader_epoch __len__".split()  # noqa: SIM905  # shorter


@pytest.mark.parametrize(
    "arguments",
    [
        ("orders", 1, 2, b"key", b"value", [("name", b"")], confluent_kafka.KafkaError(3), (1, 4), 0.5, 6),
        (None, -1, -1, None, None, None, None, (0, -1)),
    ],
)
def test_methods_return_the_same(arguments):
    ours, theirs = Message(*arguments), confluent_kafka.Message(*arguments)
    assert [getattr(ours, name)() for name in METHODS] == [getattr(theirs, name)() for name in METHODS]
    assert isinstance(ours, confluent_kafka.Message)
