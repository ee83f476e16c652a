"""librdkafka on real brokers still shows what the simulated confluent-kafka is compared with."""

import pytest

from support.confluent.observer import SCENARIOS, recorded
from support.confluent.real import run_all


@pytest.mark.slow
def test_scenarios_see_what_was_recorded():
    assert run_all(sorted(SCENARIOS)) == recorded()
