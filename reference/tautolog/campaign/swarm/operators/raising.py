"""Raises the retention and `min.insync.replicas` of its topic, or deletes the topic, while a broker is paused, down or cut off.

That broker then believes configs that are no longer in force. The operator expects no answer, because the checks in the brokers compare
each removal and each commit with the configs of the cluster.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

import attrs

from tautolog.campaign.swarm.features import Focus, Mix
from tautolog.campaign.swarm.operators.operator import Operator
from tautolog.campaign.swarm.tiering import tiered_configs
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.clients.scripts import Script
from tautolog.sim.faults import Fault
from tautolog.sim.scheduler import EPOCH_WALL_MS

_PAUSE_MS: Final = 300
_MIN_INSYNC: Final = "min.insync.replicas"


class Raising(Operator):
    """An operator that looks into the simulated world to find the moments in which a broker is away."""

    name = "raising"

    def step(self) -> Script[None]:
        """Raise the configs if a broker is away. Otherwise lower them, and write records that will soon be due."""
        cluster, stream = self.cluster, self.stream
        if not (controllers := cluster.controllers()):
            return
        broker = stream.pick(controllers)
        topic = cluster.node(broker).image.topics.get(self.name)
        if topic is None:
            yield from self._create(broker)
        elif (topic.configs["retention.ms"] == "-1") != self._misses_a_broker():
            if topic.configs["retention.ms"] == "-1":
                yield from self.ask(broker, requests.alter_configs(self.name, self._lowered()))
            elif stream.happens(150_000):
                yield from self.ask(broker, requests.delete_topic(self.name))
            else:
                raised = {"retention.ms": -1, "retention.bytes": -1}
                yield from self.ask(broker, requests.alter_configs(self.name, raised))
        elif topic.configs["retention.ms"] == "-1" and stream.below(2):
            # A raise matters in the moment in which a leader gives up a follower, so it must come again and again.
            usual, most = (cluster.settings[name] for name in (_MIN_INSYNC, "default.replication.factor"))
            least = most if topic.configs[_MIN_INSYNC] == usual else usual
            yield from self.ask(broker, requests.alter_configs(self.name, {_MIN_INSYNC: least}))
        else:
            for index, state in enumerate(topic.partitions):
                if state.leader in cluster.serving():
                    batch = build([(None, bytes(100))], timestamp=EPOCH_WALL_MS + self.now_ms)
                    body = requests.produce(self.name, batch, index, topic_id=topic.topic_id, acks=1)
                    yield from self.ask(state.leader, body, then=lambda _answer: None)

    def _misses_a_broker(self) -> bool:
        hosts = [process.host for process in self.cluster.brokers]
        links = self.cluster.world.network.links()
        is_cut = any(link.cut and link.source in hosts and link.target in hosts for link in links)
        return is_cut or len(self.cluster.serving()) < len(hosts)

    def _lowered(self) -> dict[str, str]:
        return {
            "retention.ms": str(self.stream.pick([_PAUSE_MS, 2 * _PAUSE_MS])),
            "retention.bytes": str(self.stream.pick([-1, -1, 500])),
            _MIN_INSYNC: self.cluster.settings[_MIN_INSYNC],
        }

    def _create(self, broker: int) -> Script[None]:
        configs = {"segment.ms": str(_PAUSE_MS)}
        if "remote.storage.url" in self.cluster.settings and self.stream.below(2):
            configs = tiered_configs(self.stream, _PAUSE_MS) | {"local.retention.bytes": "1"}
        partitions = min(3, len(self.cluster.brokers))
        yield from self.ask(broker, requests.create_topic(self.name, partitions, configs | self._lowered()))


def draw_outdating_faults(stream: Stream, mix: Mix, brokers: Sequence[str], *, after_ms: int) -> Iterator[Fault]:
    """A broker misses changes of the metadata for so long that records expire, or that it gives up a follower.

    With a slow disk it fetches the metadata late, but the controller still answers its requests at once.
    """
    if mix.focus is Focus.MOVES:
        return
    timeout, lag_ms = mix.timeout_ms, int(mix.settings["replica.lag.time.max.ms"])
    at_ms = after_ms
    if len(brokers) > 2 and lag_ms <= 2 * timeout:  # first, because each broker still leads a partition
        for_ms, slower_ms = 3 * lag_ms // 2 + timeout, stream.between(timeout // 5, timeout // 2)
        # The event only names the controller, which must reach both brokers.
        cut = Fault(after_ms, "cut", ("@other", "@others"), for_ms, on="metadata-appended", delay_us=500 * timeout)
        yield from (cut, attrs.evolve(cut, kind="disk-slow", target=("@other",), amount=slower_ms))
        at_ms += for_ms
    while (at_ms := at_ms + stream.between(timeout, 2 * timeout)) < after_ms + mix.seconds * 1000 - timeout:
        for_ms = stream.between(timeout, 3 * timeout)
        yield Fault(at_ms, stream.pick(["pause", "cut-off", "kill"]), (stream.pick(brokers),), for_ms)
        at_ms += for_ms
