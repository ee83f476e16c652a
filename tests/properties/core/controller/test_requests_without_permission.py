"""Random requests of every API and version: a client cannot see or change a forbidden resource, or stop the broker."""

from functools import partial
from random import Random

import attrs

from conformance.conversations.producing import batch
from conformance.permissions import InProcess, UserTalk
from support.broker.permissions import GuardedBroker, creating, peer_of
from support.sizes import FIRST_SEED, size
from support.wire.wire_messages import build
from tautolog.core import api

OWN_TEXTS = {
    "committed_metadata",
    "member_id",
    "instance_id",
    "group_instance_id",
    "rack_id",
    "process_id",
    "protocol_type",
}
"""These name no resource, and the client can read them again later. So they must not be the secret name."""


def test_forbidden_resources_stay_hidden_and_unchanged():
    rounds = size(2, 60)
    internal = ("offsets_topic", "transaction_state_log", "share_coordinator_state_topic")
    world = GuardedBroker(**{f"{name}_num_partitions": 1 for name in internal})
    talk = UserTalk(partial(InProcess, world))
    for name in "open", "secret":
        talk.topic(name)
    world.controller.ensure("__consumer_offsets"), world.controller.ensure("__transaction_state")
    talk.change(
        creating(
            *(f"allow anna all {kind} x.open" for kind in ("topic", "group", "transactional_id")),
            "deny anna delete topic x.open",
        )
    )
    world.ask(*talk.request("produce", about=["x.secret"], records=batch(b"confidential")))
    world.ask(*talk.request("init_producer_id", transactional_id="x.secret", transaction_timeout_ms=1000))
    for group_id in "x.open", "x.secret":
        world.ask(
            *talk.request(
                "offset_commit", about=["x.secret"], group_id=group_id, member_id="", committed_metadata="confidential"
            )
        )

    def state():
        broker, topic = world.broker, world.broker.image.topics["x.secret"]
        log = broker.replicas.get("x.secret", 0).log
        group, transaction = broker.groups.groups["x.secret"], broker.transactions.transactions["x.secret"]
        return repr(
            (
                topic.configs,
                [attrs.evolve(one, doubts=None) for one in topic.partitions],  # the broker notes its synced end there
                log.start_offset,
                log.end_offset,
                group.offsets,
                group.members,
                transaction.epoch,
                talk.acls(),
                broker.image.quotas,
            )
        )

    def likely(field, random):
        values = {
            "string": ["x.open", "x.open", "x.secret", ""],
            "uuid": [*talk.ids.values(), bytes(16)],
            "records": [batch(b"x")],
        }
        if field.name in OWN_TEXTS:
            return random.choice(["x.open", "x.open", "other", ""])
        if field.type.startswith("int"):
            return random.choice([-1, 0, 0, 1, 2])
        return random.choice(values[field.type]) if field.type in values and random.random() < 0.95 else NotImplemented

    before, random = state(), Random(FIRST_SEED + rounds)
    for handler in [*api.handlers().values()] * rounds:
        for version in range(handler.first, handler.last + 1):
            body = build(random, handler.name, "request", version, likely)
            world.send(peer_of("anna"), body, version)
            world.monotonic_ms += 5
            world.broker.wake(world.now())
            world.settle()
            answers, world.answers = world.answers, []
            for secret in "x.secret", repr(talk.ids["x.secret"]):
                assert secret in repr(body) or secret not in repr(answers), (version, body, answers)
            assert "confidential" not in repr(talk.normal(answers)), (version, body)
    assert state() == before
