"""Narrow, quiet and misbehaving examples: a few clients work on one topic, for one of the `subsystems`.

A busy example spreads its faults over all parts of a broker, and none lasts long. So it seldom meets a bug that needs
several operations on one partition, or a timeout of half a minute.

* A *narrow* example is a few seconds of operations and short faults, with a log that is cleaned all the time.
* A *quiet* example has faults that outlast each timeout, and expiries that are short enough to happen.
* A *misbehaving* example is a narrow one with further clients, which send stale, repeated and invalid requests.

Hypothesis draws the faults and the order of the operations. The seed of the example decides their details.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tautolog.sim.choices import SeededStream
from tautolog.testing.stateful.background.base import INPUT, PREFIX
from tautolog.testing.stateful.background.swarm import FEATURES
from tautolog.testing.stateful.background.workload import APPLICATIONS, CLIENT_FAULTS, FAULT_DURATIONS_MS
from tautolog.testing.stateful.brokers.transport import BROKERS
from tautolog.testing.stateful.cluster import Cluster
from tautolog.testing.stateful.examples.subsystems import CONFIGURE, DISTURB, INSPECT, RECREATE, SUBSYSTEMS
from tautolog.testing.stateful.misbehaving import DRAWN_CONFIGS

BUSY, NARROW, QUIET, MISBEHAVING = "busy", "narrow", "quiet", "misbehaving"
KINDS: Final = (BUSY, NARROW, QUIET, MISBEHAVING)
RULES_OF: Final = {BUSY: BUSY, NARROW: NARROW, QUIET: QUIET, MISBEHAVING: NARROW}
"""The kind whose rules and times each kind has."""
EXPIRY_MS: Final = 60_000
"""The shortest retention of offsets. Producers need as long, because a retry that waits out the longest fault must
still be known as a duplicate."""
IDLE_MS: Final = EXPIRY_MS + 15_000
"""A session or a transaction ends first, and a check gives each expiry some seconds."""
LENGTHS_MS: Final = {NARROW: 7000, QUIET: 90_000}
"""After this simulated time, the remaining rules of an example do nothing."""
_BROKER_CONFIGS: Final[dict[str, dict[str, object]]] = {
    NARROW: {
        "log.cleaner.backoff.ms": 200,
        "log.retention.check.interval.ms": 200,
        "log.flush.offset.checkpoint.interval.ms": 1000,
    },
    QUIET: {
        "offsets.retention.minutes": EXPIRY_MS // 60_000,
        "offsets.retention.check.interval.ms": 2000,
        "producer.id.expiration.ms": EXPIRY_MS,
        "transactional.id.expiration.ms": EXPIRY_MS,
        "transaction.remove.expired.transaction.cleanup.interval.ms": 2000,
        "leader.imbalance.check.interval.seconds": 10,
        "group.initial.rebalance.delay.ms": 100,
        "group.share.min.session.timeout.ms": 6000,
        "group.share.session.timeout.ms": 6000,
    },
}
_SECOND_SUBSYSTEMS: Final = (*SUBSYSTEMS.values(), SUBSYSTEMS["groups"], SUBSYSTEMS["groups"])
"""An example also has the misbehaving clients of one of these. Groups have the most states for a request to meet."""
_ROUNDS_MS: Final = {NARROW: 1000, QUIET: 5000}
_PAUSES_MS: Final = (0, 1, 5, 20, 20, 100, 200)
"""After an operation. With the short ones, its requests are still in flight during the next."""
_CLEANUPS: Final[dict[str, dict[str, object]]] = {
    "nothing": {},
    "compaction": {"cleanup.policy": "compact,delete", "min.cleanable.dirty.ratio": 0.01, "delete.retention.ms": 500},
    "retention": {"retention.ms": 1000},
}
_START_MS: Final = 200


class SubsystemScenario:
    """One such example. Its `name` is a kind and a subsystem, as in `narrow log`."""

    def __init__(self, name: str, seed: int) -> None:
        self.kind, _, subject = name.partition(" ")
        if self.kind not in {NARROW, QUIET, MISBEHAVING} or subject not in SUBSYSTEMS:
            subjects = ", ".join(SUBSYSTEMS)
            raise ValueError(f"workload={name!r}: expected narrow, quiet or misbehaving, and one of {subjects}")
        self.rules = RULES_OF[self.kind]
        self._subsystem = subsystem = SUBSYSTEMS[subject]
        self._chance = SeededStream(seed, name)
        distinct = list(dict.fromkeys(subsystem.operations))
        self.applications = [PREFIX + name for name in distinct if PREFIX + name in APPLICATIONS]
        self.features = [name for name in distinct if name in FEATURES] + self._chance.some(subsystem.features, 500_000)
        # Most examples keep their topic, because the model compares no positions after a deletion.
        rare = [DISTURB, INSPECT, *self._chance.some([RECREATE], 250_000)]
        self.operations = [*subsystem.operations] * (40 // len(subsystem.operations)) + rare
        self.aims = [*subsystem.aims, *(aim for name in self.features for aim in FEATURES[name].aims)]
        self.writes_of_coordinators = subsystem.writes_of_coordinators
        self.held: list[tuple[str, str | None]] = [(request, None) for request in subsystem.held]
        self.held_of_brokers = [(request, BROKERS) for request in subsystem.held_of_brokers]
        self.broker_config = dict(_BROKER_CONFIGS[self.rules])
        self._misbehaving: list[str] = []
        if self.kind == MISBEHAVING:
            self.broker_config |= {config: self._chance.pick(values) for config, values in DRAWN_CONFIGS.items()}
            for own in (subsystem, self._chance.pick(_SECOND_SUBSYSTEMS)):
                first, *others = own.misbehaving
                self._misbehaving += [first, *self._chance.some(others, 600_000)]
            self._misbehaving = list(dict.fromkeys(self._misbehaving))

    def start(self, cluster: Cluster) -> None:
        """Create the topic, and start the clients."""
        pick, self._cluster = self._chance.pick, cluster
        self._replicas = min(pick((3, 2, 1) if self._misbehaving else (3, 3, 2)), len(cluster.brokers))
        self._config = _CLEANUPS[pick(self._subsystem.cleanups)] | self._some_config()
        cluster.start_workload(
            self._config,
            replicas=self._replicas,
            group_protocol=pick(("classic", "consumer")),
            library=pick(("java", "librdkafka")),
            every_ms=_ROUNDS_MS[self.rules],
            features=self.features,
            applications=self.applications,
            partitions=self._subsystem.partitions,
            rebalance_ms=pick((None, 1500)),
            misbehaving=self._misbehaving,
        )
        cluster.wait(_START_MS)
        self.operate(self._subsystem.operations)  # otherwise the first fault would find no state

    def _some_config(self) -> dict[str, object]:
        least = min(self._chance.pick((1, 2)), self._replicas)
        return {"min.insync.replicas": least, "segment.ms": self._chance.pick((10, 100, 500))}

    def operate(self, operations: Sequence[str]) -> None:
        """Carry out some of `operations`."""
        cluster, pick = self._cluster, self._chance.pick
        for operation in operations:
            if operation == DISTURB:
                cluster.disturb(pick(self.applications), pick(CLIENT_FAULTS), pick((0, 0, *FAULT_DURATIONS_MS)))
            elif operation == CONFIGURE:
                cluster.configure_topic(INPUT, self._some_config())
            elif operation == INSPECT:
                cluster.inspect()
            elif operation == RECREATE:
                self._recreate()
            else:
                cluster.take_turn(operation if operation in FEATURES else PREFIX + operation, pick(_PAUSES_MS))

    def operate_for(self, duration_ms: int, operations: Sequence[str]) -> None:
        """Operate at the beginning of this time, when nobody has noticed a fault, and again at its end."""
        lasting = [operation for operation in operations if operation != INSPECT]  # it would end the fault
        self.operate(lasting)
        self._cluster.wait(duration_ms)
        self.operate(operations)

    def _recreate(self) -> None:
        """A broker with a fault meets the new topic with the files of the old one. But the clients need a topic."""
        cluster, arguments = self._cluster, (INPUT, self._subsystem.partitions, self._config)
        if not (cluster.delete_topic(INPUT).ok and cluster.create_topic(*arguments, replicas=self._replicas).ok):
            cluster.heal()
            cluster.delete_topic(INPUT)
            cluster.create_topic(*arguments, replicas=self._replicas)
