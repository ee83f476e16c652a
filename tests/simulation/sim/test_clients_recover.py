"""The simulator's clients recover from errors, as Kafka's clients do."""

from support.clusters.sim_lab import BROKER, Lab, commit
from tautolog.core.broker import Broker
from tautolog.core.partition.fetch.fetches import BY_RACK
from tautolog.protocol.errors import ErrorCode
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.consumer import Assigned, Committing, Consumer, Found
from tautolog.sim.clients.producer import Producer
from tautolog.sim.cluster import Cluster, Topic
from tautolog.sim.world import World


def test_late_error_for_an_old_generation_does_not_fence_the_member():
    lab = Lab(1, {"group.min.session.timeout.ms": "1000"})
    member = lab.consumer(
        "member-1", group_id="g", instance_id="instance-1", session_timeout_ms=1500, heartbeat_interval_ms=300,
        request_timeout_ms=10_000, api_timeout_ms=20_000,
    )  # fmt: skip
    member.act(lambda now: member.node.subscribe(now, ["orders"]))

    def holds():
        member.act(member.node.poll)
        return member.node.positions and member.node.membership.generation

    assert lab.until(holds)
    first = holds()
    lab.fault("cut", member.host, BROKER, for_ms=4000)
    for offset in range(100):
        member.act(lambda now, offset=offset: member.node.commit(now, {("orders", 0): offset}))
    lab.run(4000)  # the group has removed the member; its commits have not arrived yet
    assert lab.until(lambda: (holds() or 0) > first)


def test_member_commits_only_with_the_generation_of_its_assignment():
    """During a rebalance, the coordinator can already be in a generation whose assignment this member has not received."""
    lab = Lab(partitions=2)
    options = {"group_id": "g", "assignors": ["cooperative-sticky"], "heartbeat_interval_ms": 300}
    members = [lab.consumer(host, **options) for host in ("member-1", "member-2")]
    lab.fault("latency", "member-1", BROKER, for_ms=60_000, amount=20)
    assigned, wrong = [], []

    def work():
        first = members[0]
        for member in members:
            member.act(lambda now, node=member.node: node.poll(now))
        first.act(lambda now: first.node.commit(now, {("orders", 0): 0}))
        for event in first.node.take_events():
            if isinstance(event, Assigned):
                assigned.append(event.generation)
            elif isinstance(event, Committing) and event.generation not in {-1, *assigned[-1:]}:
                wrong.append((event.generation, assigned[-1:]))
        return [len(member.node.positions) for member in members]

    for member, shares in zip(members, ([2, 0], [1, 1]), strict=True):
        member.act(lambda now, node=member.node: node.subscribe(now, ["orders"]))
        assert lab.until(lambda shares=shares: work() == shares)
    assert wrong == []


def test_consumer_asks_for_a_preferred_replica_that_its_metadata_lacks():
    def in_own_rack(*arguments, settings, node_id, **options):
        return Broker(*arguments, settings={**settings, "broker.rack": str(node_id)}, node_id=node_id, **options)

    world = World(Seeded(1))
    settings = {"replica.selector.class": BY_RACK, "default.replication.factor": "2"}
    cluster = Cluster(world, 2, settings, make_broker=in_own_rack)
    cluster.start([Topic("orders")])
    follower = 3 - cluster.leader("orders", 0).node.node_id
    producer, reader = cluster.start_client("p", Producer), cluster.start_client("c", Consumer, rack=str(follower))
    producer.act(lambda now: producer.node.send(now, "orders", b"one", partition=0))
    reader.act(lambda now: reader.node.assign(now, []) or reader.node.want("orders"))
    world.run_for(500)
    del reader.node.brokers[follower]  # as if it was fenced at the time of the last metadata
    reader.act(lambda now: reader.node.assign(now, [("orders", 0)]))
    reader.act(lambda now: reader.node.seek(now, ("orders", 0), 0))
    world.run_for(1000)
    assert [record.value for record in reader.node.positions["orders", 0].buffered] == [b"one"]


def test_batch_that_a_later_one_has_overtaken_is_unknown_and_not_sent_again(monkeypatch):
    """A new leader takes any first sequence number. If the producer sent the earlier batch anew, a broker might have it twice."""
    lab, refused = Lab(), []
    producer, take_answer = lab.producer(), Producer._take_answer
    assert lab.sent(producer, b"first").outcome == "ok"

    def overtaken(self, lane, batch, answer):
        if not refused:
            refused.append(batch)
            lane.written, answer.error_code = batch.sequence + 1, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        take_answer(self, lane, batch, answer)

    monkeypatch.setattr(Producer, "_take_answer", overtaken)
    assert lab.sent(producer, b"second").outcome == "info"
    assert lab.read_all() == [b"first", b"second"]


def test_commit_that_an_earlier_attempt_may_have_written_is_unknown():
    """The coordinator stores the offset of the topic that it knows, and asks for a retry because of the other one."""
    lab = Lab()
    consumer = lab.consumer(group_id="g", api_timeout_ms=1000)
    ended = commit(lab, consumer, {("orders", 0): 7, ("missing", 0): 1})
    consumer.act(lambda now: consumer.node.assign(now, [("orders", 0)]))
    lab.run(500)
    assert [event.offsets for event in consumer.node.take_events() if isinstance(event, Found)] == [{("orders", 0): 7}]
    assert (ended.outcome, ended.unanswered) == ("info", False)
