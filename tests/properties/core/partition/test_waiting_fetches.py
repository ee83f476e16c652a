"""A waiting fetch is answered once, by the first append that gives it enough bytes, or more than it can take."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from support.broker.small_broker import SmallBroker, batch

SIZE = len(batch())
PARTITIONS = 3


@pytest.mark.slow
@given(
    before=st.lists(st.integers(0, PARTITIONS - 1), max_size=4),
    wanted=st.lists(st.integers(0, PARTITIONS - 1), min_size=1, max_size=PARTITIONS, unique=True),
    limits=st.lists(st.integers(1, 4), min_size=PARTITIONS, max_size=PARTITIONS),
    max_batches=st.integers(0, 6),
    min_batches=st.integers(1, 6),
    steps=st.lists(st.one_of(st.integers(0, PARTITIONS - 1), st.just("time")), min_size=8, max_size=16),
)
def test_first_sufficient_append_completes_the_fetch(before, wanted, limits, max_batches, min_batches, steps):
    broker = SmallBroker()
    broker.controller.add("orders", PARTITIONS)
    ends = [0] * PARTITIONS
    for index in before:
        broker.produce("orders", batch(), index=index)
        ends[index] += 1
    asked = [("orders", index, 0, {"partition_max_bytes": limits[index] * SIZE}) for index in wanted]
    max_bytes = max_batches * SIZE
    enough = min(min_batches, max_batches)

    def counted():
        """The number of batches that the fetch may return, with the limit of each partition."""
        return sum(min(ends[index], limits[index]) for index in wanted)

    def readable():
        answer = broker.fetch(asked, max_bytes=max_bytes)
        return sum(len(data.records) for topic in answer.responses for data in topic.partitions) // SIZE

    def is_behind():
        return 0 < readable() < sum(ends[index] for index in wanted)

    is_due = readable() >= enough or is_behind()
    answer = broker.fetch(asked, max_bytes=max_bytes, min_bytes=min_batches * SIZE, max_wait_ms=100, token="it")
    assert (answer is not None) == is_due
    left = 100
    for step in steps if answer is None else []:
        if step == "time":
            broker.wait(40)
            left -= 40
        else:
            broker.produce("orders", batch(), index=step)
            ends[step] += 1
        answers = [message for token, message in broker.answers() if token == "it"]
        assert len(answers) <= 1
        if answers:
            answer = answers[0]
            assert left <= 0 or counted() >= enough or is_behind()
            break
        assert left > 0
        assert readable() < enough
        assert not is_behind()
    broker.wait(1000)
    late = [token for token, _ in broker.answers() if token == "it"]
    assert len(late) == (answer is None)
    assert not any(partition.waiting for partition in broker.replicas.partitions.values())
