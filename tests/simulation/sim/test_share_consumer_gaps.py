"""The simulated share consumer acknowledges transaction markers, which would otherwise stay locked until their delivery limit."""

from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.share_consumer import RequestEnded, ShareConsumer
from tautolog.sim.clients.transactions import TransactionalProducer
from tautolog.sim.cluster import Cluster
from tautolog.sim.world import World


def test_marker_is_acknowledged_as_a_gap():
    def poll(times):
        for _ in range(times):
            member.act(member.node.poll)
            world.run_for(600)
        return [event for event in member.node.take() if isinstance(event, RequestEnded)]

    topics = "offsets.topic", "transaction.state.log", "share.coordinator.state.topic"
    with World(Seeded(1)) as world:
        cluster = Cluster(world, 1, {f"{topic}.num.partitions": "1" for topic in topics})
        cluster.start([("orders", 1)])
        member = cluster.start_client("member", ShareConsumer, client_id="member", group_id="workers", topic="orders")
        shop = cluster.start_client("shop", TransactionalProducer, transactional_id="shop")
        poll(20)
        shop.act(shop.node.begin)
        shop.act(shop.node.send, "orders", b"1")
        shop.act(lambda now: shop.node.end(now, commit=True))
        ended = poll(6)
    assert [acquired.record.offset for event in ended for acquired in event.records] == [0]
    acknowledged = [(event.sent.answers, event.answered) for event in ended if event.sent.answers]
    assert acknowledged == [({0: {1: AcknowledgeType.GAP}}, {0: "ok"})]
