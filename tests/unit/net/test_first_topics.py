"""The topics that a node creates before it accepts clients."""

import asyncio
from types import SimpleNamespace

from tautolog.cli.server import topics
from tautolog.net import first_topics


def test_topic_that_a_client_creates_while_the_node_waits_for_other_brokers_is_reported():
    image = SimpleNamespace(topics={}, brokers={1: SimpleNamespace(fenced=False)})
    said = []

    async def start():
        created_by_use = SimpleNamespace(configs={}, partitions=[0])
        asyncio.get_running_loop().call_soon(image.topics.update, {"users": created_by_use})
        wanted = topics.read(["users:1:3:compact"])
        broker = SimpleNamespace(image=image)
        return await first_topics.create(broker, None, wanted, 3, lambda _level, text: said.append(text), is_sole=False)

    assert asyncio.run(start()) == {}
    (warning,) = said
    assert "topic users already exists with a different" in warning
