"""The requests of a connection leave the line of long requests in their order."""

from functools import partial
from unittest.mock import Mock

import pytest

from tautolog.core.partition.long_requests import LongRequests
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import Peer
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.runtime import Runtime
from tautolog.sim.disk import SimDisk


@pytest.mark.parametrize("limits", [SHIPPED, NodeLimits(short_request_cost=20)], ids=["shipped", "below a slice"])
@pytest.mark.parametrize("arrival_ms", range(4))
def test_short_request_does_not_overtake_a_long_one_that_is_just_done(limits, arrival_ms):
    runtime = Runtime(SimDisk(), Mock(), limits=limits)
    turns, ended = LongRequests(runtime), []

    def send(name, costs):
        if turns.now_or_later(Peer(1, "/client"), lambda: (cost for cost in costs), partial(ended.append, name)):
            ended.append(name)

    for now_ms in range(10):
        runtime.wake(Instant(now_ms, now_ms))
        if now_ms == 0:
            send("long", [limits.slice_cost] * 2)
        if now_ms == arrival_ms:
            send("short", [1])
            runtime.wake(runtime.now)
    assert ended == ["long", "short"]
