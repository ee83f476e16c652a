"""In a small bound, every step of three replicas is a step of the proved model `replication-elr`, in every order of messages.

As in a trace, the events of each broker keep their order, but the model may allow those of different brokers in another order.
"""

from __future__ import annotations

import pytest

from support.searches.core_search import WrongStepError, explore
from support.searches.partition_search import PartitionSearch
from support.sizes import size
from tautolog.core.runtime.protections import Protection

LEARN = (1, "learn"), (2, "learn"), (3, "learn")


@pytest.mark.slow
def test_another_leader_is_elected():
    assert explore(PartitionSearch((1, "append"), *LEARN)) == (6496, 16524)


@pytest.mark.slow
def test_the_same_leader_is_elected_again():
    """A follower must not use the leader's answer from the old epoch, because its own log may have changed since."""
    assert explore(PartitionSearch((1, "append"), *LEARN, leaders=(1,))) == (1021, 2137)


@pytest.mark.slow
def test_both_leaders_append():
    search = PartitionSearch((1, "append"), (2, "append"), *LEARN)
    assert explore(search, longest=size(6, None)) == size((467, 909), (19394, 52820))


@pytest.mark.slow
def test_the_first_leader_returns():
    search = PartitionSearch((1, "append"), *LEARN, *LEARN, leaders=(2, 1))
    assert explore(search, longest=size(6, 8)) == size((992, 2146), (4480, 11179))


@pytest.mark.slow
@pytest.mark.parametrize(
    "protection", [Protection.KIP_101_TRUNCATE_BY_EPOCH, Protection.KAFKA_13141_DIVERGING_FETCH], ids=str
)
def test_search_finds_the_wrong_step_without_a_protection(protection):
    search = PartitionSearch((1, "append"), (2, "append"), *LEARN, without=frozenset({protection}))
    with pytest.raises(WrongStepError) as found:
        explore(search)
    reason, *steps = str(found.value).splitlines()
    assert reason.startswith("advance_high_watermark(replica=1, epoch=1, offset=0, written=1) is not enabled")
    assert len(steps) == 8
    assert steps[0] == "  1  broker 1 appends a record"
