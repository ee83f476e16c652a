"""The console changes the dead letter that its page has shown, and does so once."""

import json

import pytest

from support.simulated_commands import Commands
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.console import letters, records
from tautolog.testing import simulated

calm = simulated(seeds=1, faults=())


class Shop:
    def __init__(self, world):
        self.kafka = world.kafka(1, {"orders": 1, "orders.dead": 1}, {"log.retention.ms": -1})
        self.cluster = Cluster(self.kafka.bootstrap, {})
        self.run = Commands(self.kafka)

    def bury(self, value):
        """All letters have one timestamp, so that it cannot tell them apart."""
        about = {"__dlq.errors.topic": "orders", "__dlq.errors.partition": "0", "__dlq.errors.offset": "0"}
        letter = json.dumps({"value": value, "headers": about, "timestamp": 7})
        self.run.ok("produce", "orders.dead", "--json", stdin=letter.encode())

    def shown(self):
        return records.search(self.cluster, None, {"topic": "orders.dead", "start": "earliest"})["records"]

    def request(self, offset):
        letter = self.shown()[offset]
        places = [[0, offset, letter["identity"]]]
        return {"visitor": "", "topic": "orders.dead", "places": places, "state": letter["state"]}


@calm
def test_stale_page_does_not_act_on_the_letter_of_a_new_topic(world):
    shop = Shop(world)
    shop.bury("shown")
    stale = shop.request(0)
    shop.run.ok("topic", "delete", "orders.dead")
    shop.kafka.create_topic("orders.dead", 1)
    shop.bury("other")
    for action in (letters.discard, letters.redrive, lambda cluster, asked: records.value(cluster, None, asked)):
        with pytest.raises(Failed, match="no longer has"):
            action(shop.cluster, stale)
    assert (shop.run.values("orders"), shop.shown()[0]["state"]) == ([], "open")
    letters.redrive(shop.cluster, shop.request(0))
    assert shop.run.values("orders") == ["other"]


@calm
def test_letter_is_changed_by_one_request_at_a_time(world, monkeypatch):
    shop = Shop(world)
    shop.bury("clicked twice")
    shop.bury("bystander")
    send_back = letters.send_back

    def send_after_other_requests(*arguments):
        monkeypatch.setattr(letters, "send_back", send_back)
        for action in (letters.redrive, letters.discard):
            with pytest.raises(Failed, match=r"another request is changing orders\.dead:0:0"):
                action(shop.cluster, shop.request(0))
        letters.discard(shop.cluster, shop.request(1))
        return send_back(*arguments)

    for copies in (1, 2):  # the second time, the letter is already redriven, and keeps that state
        monkeypatch.setattr(letters, "send_back", send_after_other_requests)
        letters.redrive(shop.cluster, shop.request(0))
        assert shop.run.values("orders") == ["clicked twice"] * copies
    assert [letter["state"] for letter in shop.shown()] == ["redriven", "discarded"]
