"""Three brokers on a clock and a network of this file, under a Hypothesis state machine: `pytest test_own_network.py`."""

from heapq import heappop, heappush
from itertools import count

from hypothesis import settings
from hypothesis.stateful import RuleBasedStateMachine, rule
from hypothesis.strategies import sampled_from

from tautolog.embedded import Instant, Node, callee_of, memory_disk

IDS = (1, 2, 3)
SETTINGS = {"default.replication.factor": "3", "min.insync.replicas": "2", "broker.session.timeout.ms": "3000"}


class Clock:
    def __init__(self):
        self.ms, self.due, self.order = 0, [], count()

    def now(self):
        return Instant(monotonic_ms=self.ms, wall_ms=1_800_000_000_000 + self.ms)

    def call_later(self, delay_ms, action):
        heappush(self.due, (self.ms + delay_ms, next(self.order), action))

    def run(self, ms):
        end = self.ms + ms
        while self.due and self.due[0][0] <= end:
            self.ms, _, action = heappop(self.due)
            action()
        self.ms = end


class Network:
    def __init__(self, cluster, source):
        self.cluster, self.source = cluster, source

    def send(self, call):
        sender, target = self.cluster.nodes[self.source], callee_of(call)

        def travel(arrive):  # a message of the isolated broker, or to it, is lost
            if self.cluster.isolated not in {self.source, target}:
                self.cluster.clock.call_later(2, arrive)

        travel(lambda: self.cluster.nodes[target].serve(call, lambda got: travel(lambda: sender.answered(call, got))))


class ThreeBrokers(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.clock, self.disks, self.nodes = Clock(), {one: memory_disk(one) for one in IDS}, {}
        self.isolated, self.sent = None, []
        for one in IDS:
            self.start(one)
        self.clock.run(5000)
        self.nodes[1].create_topic("orders")
        self.clock.run(500)

    def start(self, one):
        network = Network(self, one)
        self.nodes[one] = Node(one, IDS, clock=self.clock, network=network, disk=self.disks[one], settings=SETTINGS)
        self.nodes[one].start()

    @rule(ms=sampled_from([1, 20, 5000]))
    def produce(self, ms):
        for node in self.nodes.values():  # all but the leader refuse it
            value = b"order %d" % len(self.sent)
            self.sent.append((value, node.produce("orders", value)))
        self.clock.run(ms)

    @rule(one=sampled_from([None, *IDS]))
    def isolate(self, one):
        self.isolated = one

    @rule(one=sampled_from(IDS))
    def cut_the_power(self, one):
        self.disks[one].power_cut()  # it kills the node
        self.start(one)

    def teardown(self):
        self.isolated = None
        self.clock.run(40_000)
        reads = [node.fetch("orders") for node in self.nodes.values()]
        self.clock.run(100)
        log = max((read.value for read in reads if read.value is not None), key=len)
        assert [value for value, ack in self.sent if ack.value is not None and log.get(ack.value) != value] == []
        assert len(set(log.values())) == len(log), "a record is doubled"


TestThreeBrokers = ThreeBrokers.TestCase
TestThreeBrokers.settings = settings(max_examples=5, stateful_step_count=12, deadline=None)
