"""The history of a test: each client has a name of its own."""

from __future__ import annotations

from pathlib import Path

from tautolog.history.clients import History, Received


class Client:
    """A client of any library."""


def test_a_new_client_does_not_get_the_name_of_another_one():
    """When the third client begins, Python has deleted the first one."""
    history = History(Path("history.jsonl"), [], lambda _: [])
    producers = []

    def use(client):
        sent, _ = history.send(client, "orders", b"apples")
        producers.append(sent.process)
        history.receive(client, [Received("orders", 0, 0, None, b"pears")])
        return client

    use(Client())
    second = use(Client())
    third = use(Client())
    consumers = [event["process"] for event in history.events() if (event["type"], event["f"]) == ("ok", "poll")]
    assert second is not third
    assert producers == ["producer-1", "producer-2", "producer-3"]
    assert consumers == ["consumer-1", "consumer-2", "consumer-3"]
