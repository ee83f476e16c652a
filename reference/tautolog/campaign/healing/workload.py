"""The topics and the clients of a seed with the focus `healing`. They are those of `swarm`, and topics with fewer replicas.

Only the topic `brief` has a retention that ends during a run. In the others, only a wrong clock can let a record expire.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from tautolog.campaign.applications import FILLER, Application, SendingApplication, SendingHabits, SharedState
from tautolog.campaign.healing.brakes import Clones, Foundings, Successors
from tautolog.campaign.healing.faults import draw_lost_machine, draw_mistakes, draw_moved_segments
from tautolog.campaign.healing.leaders import Leaders
from tautolog.campaign.healing.ledger import Ledger
from tautolog.campaign.swarm.aiming import draw_aimed_faults
from tautolog.campaign.swarm.clients import Swarm
from tautolog.campaign.swarm.features import Feature, Mix
from tautolog.campaign.swarm.interruptions import Interruptions
from tautolog.campaign.transactional import COPIED
from tautolog.core.broker import Broker
from tautolog.invariants.observer import Observer
from tautolog.invariants.replicas.durable import DurableRecords
from tautolog.invariants.steps import NEED_ALL_HISTORY, RULES
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.choices import Stream
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.producer import Producer
from tautolog.sim.faults import Fault
from tautolog.sim.world import World
from tautolog_checkers.kafka.rules import JEPSEN

HEALING_RULES: Final = f"default,allow={'+'.join(('vanished', 'committed-unread', *JEPSEN))}"
"""The rules of the checkers. Clients see each loss as an anomaly, and cannot see whose fault it was."""
_WITH_CLIENTS: Final = {Feature.TRANSACTIONS, Feature.CLASSIC_GROUP, Feature.READER, Feature.REASSIGNMENT}
"""A seed without these features has only one slow client of the history, so that it is cheap."""


class _Founder(Application):
    """Creates topics with one and two replicas and one with a short retention at once, and another one later, which older copies of the metadata do not know.

    A mistake on any broker then meets a partition that few others can heal, while most voters still have the metadata.
    """

    client: Admin

    def __init__(self, client: Admin, shared: SharedState, stream: Stream, owner: str, mix: Mix) -> None:
        super().__init__(client, shared, stream, owner)
        self._mix = mix
        self._asked: dict[int, list[TopicPartition]] = {}

    def _begin(self) -> None:
        mix, stream = self._mix, self.stream
        ids = list(range(1, min(mix.brokers, 3) + 1))
        if len(ids) > 1:
            # a leader that commits alone makes a returning follower give its records up, and any other one is disputed
            configs = {"min.insync.replicas": stream.pick(["1", "1", "1", "2"])}
            self._create("pairs", [[node_id, node_id % len(ids) + 1] for node_id in ids], configs)
        if stream.below(3):
            self._create("single", [[node_id] for node_id in ids])
        if stream.below(3):
            self._create("brief", [ids], {"retention.ms": str(stream.pick([1, 2, 5]) * mix.timeout_ms)})
        if not stream.below(3):
            self.client.after(stream.below(mix.seconds * 500), partial(self._create, "late", [ids]))

    def _create(self, topic: str, partitions: list[list[int]], configs: dict[str, str] | None = None) -> None:
        ticket = self.client.create_topic(self.client.now, topic, partitions, configs)
        self._asked[ticket] = [(topic, index) for index in range(len(partitions))]

    def _look(self) -> None:
        for result in self.client.take():
            self.shared.filled += [] if result.error else self._asked[result.ticket]


class _Writer(Application):
    """Writes a filler record to each partition. It waits for no answer, so a partition that is offline does not hold up the others."""

    client: Producer

    def __init__(self, client: Producer, shared: SharedState, stream: Stream, owner: str, pause_ms: int) -> None:
        super().__init__(client, shared, stream, owner)
        self._pause_ms = pause_ms

    def _begin(self) -> None:
        self._every(lambda: self.stream.between(self._pause_ms // 2, self._pause_ms), self._send)

    def _send(self) -> None:
        for topic, index in self.shared.filled:
            self.client.send(
                self.client.now, topic, b"%d %d" % (FILLER, self.shared.recorder.new_value()), partition=index
            )

    def _look(self) -> None:
        self.client.take()


class Healing(Swarm):
    """The processes of one seed, and the `observer` of its brokers."""

    def __init__(self, world: World, shared: SharedState, mix: Mix, make_broker: Callable[..., Broker]) -> None:
        super().__init__(world, shared, mix, make_broker)
        shared.topics = {COPIED: 1}
        self.ledger: Ledger

        def successors(observer: Observer) -> Successors:
            return Successors(observer, self.ledger)

        self.observer = Observer(
            mix.fsync,
            [
                self._ledger,
                successors,
                Foundings,
                partial(Clones, world=world),
                Leaders,
                Interruptions,
                *(rule for rule in RULES if rule not in NEED_ALL_HISTORY),
                DurableRecords,
            ],
            world.processes.values(),
        )

    def _ledger(self, observer: Observer) -> Ledger:
        self.ledger = Ledger(observer, self.world)
        return self.ledger

    def populate(self) -> None:
        if self.mix.features & _WITH_CLIENTS:
            super().populate()
        else:
            habits = SendingHabits(threads=1, most_sends=1, most_pause_ms=2 * self.mix.pause_ms)
            self.add(self.senders, "producer-1", self.client(Producer, partial(SendingApplication, habits=habits)))
        self.shared.filled = self.shared.partitions()
        founding = partial(_Founder, mix=self.mix)
        self.add(self.others, "founder", self.client(Admin, founding, request_timeout_ms=3 * self.mix.timeout_ms))
        writing, timeout_ms = partial(_Writer, pause_ms=self.mix.pause_ms), self.mix.timeout_ms
        options = {
            "idempotent": False,
            "retries": 0,
            "request_timeout_ms": timeout_ms,
            "delivery_timeout_ms": 2 * timeout_ms,
        }
        self.add(self.others, "writer", self.client(Producer, writing, **options))

    def faults(self, after_ms: int) -> list[Fault]:
        brokers, stream = [one.name for one in self.brokers], self.world.choices.stream
        loses_machine = len(brokers) >= 3 and stream("faults/lost-machine").happens(150_000)
        draw = draw_lost_machine if loses_machine else draw_mistakes
        if Feature.TRANSACTIONS in self.mix.features and stream("faults/moved-segments").happens(700_000):
            draw = draw_moved_segments
        faults = draw(stream("faults"), self.mix, brokers, after_ms=after_ms)
        faults += draw_aimed_faults(stream("faults/aimed"), self.mix, after_ms=after_ms)
        return sorted(faults, key=lambda fault: fault.at_ms)
