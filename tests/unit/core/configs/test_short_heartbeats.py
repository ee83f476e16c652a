"""The start warns of heartbeats that leave the broker no rest."""

import pytest

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.metadata.publisher import Metadata
from tautolog.net.config_notices import Notices


@pytest.mark.parametrize("name", ["broker.heartbeat.interval.ms", "broker.session.timeout.ms"])
@pytest.mark.parametrize(("value", "warns"), [("-1", True), ("0", True), ("100", False)])
def test_only_a_very_short_time_causes_a_warning(name, value, warns):
    lines = []
    Notices(BrokerConfig({name: value}), Metadata(), lines.append).start()
    assert [line.split()[0] for line in lines] == [name] * warns
