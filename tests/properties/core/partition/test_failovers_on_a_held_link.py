"""Two brokers take turns as leaders, while the link between them holds all messages.

Both stay in sync for the controller. So their logs differ by several epochs, a retry meets its uncommitted first copy, a new leader does
not know what is committed, and the answer to a fetch arrives some epochs late. The coordinators move in the same way, and a marker
reaches a broker that does not know its partition. The rules in `invariants` check each step.
"""

import pytest

from support.clusters.busy_operators import BusyTransactors
from support.clusters.scripted_cluster import TOPIC, ScriptedCluster
from support.draws import drawn
from support.sizes import size
from tautolog.campaign.swarm.operators.bad_members import BadMembers
from tautolog.campaign.swarm.operators.operator import UNCERTAIN, error_of
from tautolog.campaign.swarm.operators.sharers import Sharers
from tautolog.core.metadata.names import TRANSACTIONS_TOPIC
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest, TopicPartitions
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.cluster import CONTROLLER_ID

HELD_MS = 300
"""It is shorter than all timeouts between nodes."""
LATEST = -1


class Cluster(ScriptedCluster):
    def __init__(self, draws):
        super().__init__(draws, 2, {}, synced=draws.choose("--fsync", ["always", "never"]) == "always")
        self._held_until_ms = {}
        self._producer_id = 1 << 40
        self.start()
        self.create(TOPIC, [[1, 2], [2, 1]], {"flush.messages": draws.between(1, 2)})

    def delay_ms(self, source, target):
        """A held link delivers its messages when its time is over."""
        return max(self._held_until_ms.get((source, target), 0) - self.now_ms, 0) + super().delay_ms(source, target)

    def received(self):
        """`test_coordinators_on_a_failing_disk.py` compares the loads, at a lower cost."""

    def _hold(self, *links):
        self.draws.step(f"hold the links {links} for {HELD_MS} ms")
        self._held_until_ms = dict.fromkeys(links, self.now_ms + HELD_MS)

    def _decide(self, body):
        self.forward(self.processes[CONTROLLER_ID], body)

    def change_leader(self, topic):
        leader = self.leader(topic, 0)
        self.draws.step(f"broker {leader} loses the lead of {topic}-0")
        self._decide(requests.reassign(topic, 0, sorted(self.brokers, key=lambda one: one == leader)))
        self._decide(ElectLeadersRequest(0, [TopicPartitions(topic, [0])]))
        self.run(40)

    def diverge(self):
        self._hold((1, 2), (2, 1))
        for term in range(self.draws.pick([2, 2, 3])):
            self.write_twice(self.draws.between(1, 3 - term))
            self.change_leader(TOPIC)
            for level in (0, 1):
                self._tell_leader(requests.list_offsets(TOPIC, LATEST, isolation_level=level), 7)
        self.write_twice(self.draws.below(2))
        self.run(HELD_MS)

    def write_twice(self, batches):
        self.draws.step(f"a new producer sends {batches} batches twice")
        self._producer_id += 1
        for sequence in list(range(batches)) * 2:
            batch = build(
                [(b"key", b"value")],
                timestamp=self.instant().wall_ms,
                producer_id=self._producer_id,
                producer_epoch=0,
                base_sequence=sequence,
            )
            self._tell_leader(requests.produce(TOPIC, batch), 9)
        self.run(5)

    def _tell_leader(self, body, version):
        self.send(self.leader(TOPIC, 0), body, version, lambda _answer: None, peer=self.connect())

    def mark_unknown_partition(self):
        """The leader of a new partition gets the metadata later than the marker, and must get the marker again."""
        name, coordinator = "late", self.leader(TRANSACTIONS_TOPIC, 0)
        (other,) = set(self.brokers) - {coordinator}
        begun = self._insist(coordinator, InitProducerIdRequest(name, 60_000))
        identity = name, begun.producer_id, begun.producer_epoch
        self._hold((CONTROLLER_ID, other))
        self._insist(coordinator, requests.place_topic(name, [[other]]))
        self._insist(coordinator, AddPartitionsToTxnRequest([], *identity, [AddPartitionsToTxnTopic(name, [0])]))
        self._insist(coordinator, EndTxnRequest(*identity, committed=self.draws.choose("it commits", [True, False])))
        missing = ["a partition of an ended transaction has no marker"]
        self.wait(lambda: [] if any(one.log_end_offset for one in self.replicas(name)) else missing, 5000)

    def _insist(self, broker, body):
        """A coordinator that has just moved may still load its log."""
        for _ in range(20):
            answer = self.ask(broker, body, 3)
            if answer is None or error_of(answer) not in UNCERTAIN:
                break
            self.run(100)
        assert error_of(answer) == 0
        return answer


@pytest.mark.slow
@drawn(size(6, 200))
def test_replicas_agree_after_their_logs_have_diverged(draws):
    cluster = Cluster(draws)
    cluster.write_twice(2)
    for _ in range(2):
        cluster.wait(cluster.unsettled)
        cluster.diverge()
    cluster.wait(cluster.unsettled)
    one, other = (
        replica.log.reader.read(0, 1 << 20, replica.log_end_offset, at_least_one=True)
        for replica in cluster.replicas(TOPIC)
    )
    assert bytes(one) == bytes(other)


@pytest.mark.quick("BusyTransactors-12", "Sharers-30")
@pytest.mark.parametrize(("kind", "steps"), [(BusyTransactors, 12), (Sharers, 30), (BadMembers, 30)])
@drawn(size(2, 50))
def test_coordinators_keep_their_rules_while_they_move(kind, steps, draws):
    cluster = Cluster(draws)
    operator = kind(cluster.under_test, draws)
    for step in range(steps):
        cluster.play(operator.step())
        cluster.run(draws.noise.pick([0, 5, 30]))
        journals = [name for name in cluster.image.topics if name.startswith("__")]
        if step % 10 == 9 and journals:
            cluster.change_leader(draws.pick(journals))
    cluster.wait(cluster.unsettled)
    if kind is BusyTransactors:
        cluster.mark_unknown_partition()
    cluster.loads.finish(cluster.running)
