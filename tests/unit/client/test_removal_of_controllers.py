"""`cluster remove` tells a voter that is only a controller from a fenced broker, which also fetches the metadata."""

from unittest.mock import Mock

import pytest

from tautolog.client.admin import brokers
from tautolog.client.errors import Failed
from tautolog.client.reading.partitions import View


@pytest.fixture
def link(monkeypatch):
    """Node 1 is a fenced broker without replicas, and the active controller."""
    view = View("cluster", 1, {1: None, 2: Mock()}, [], fenced={1: ("one", 9092)})
    voter = Mock(fetched_ms=0)
    quorum = Mock(leader=1, voters={1: voter}, observers={}, now_ms=0, spare=0)
    monkeypatch.setattr(brokers.partitions, "look", lambda _: view)
    monkeypatch.setattr(brokers.visibility, "hidden", lambda *_: None)
    monkeypatch.setattr(brokers.voters, "read", lambda _: quorum)
    monkeypatch.setattr(brokers, "SETTLE_SECONDS", 0)
    return Mock(**{"metadata.return_value.brokers": []})


def test_voter_that_does_not_respond_as_a_broker_loses_only_its_registration(link, monkeypatch):
    monkeypatch.setattr(brokers.own_problems, "ask", lambda *_: {1: None})
    assert brokers.remove(link, 1, dry_run=True) == brokers.Removal(broker=True, voter=False)


def test_fenced_broker_that_responds_is_not_removed(link, monkeypatch):
    monkeypatch.setattr(brokers.own_problems, "ask", lambda *_: {1: Mock()})
    with pytest.raises(Failed, match="still running"):
        brokers.remove(link, 1, dry_run=False)
    link.ask_controller.assert_not_called()


def test_broker_that_is_stopping_is_not_taken_for_a_controller(link, monkeypatch):
    """Otherwise the command would succeed, and leave a dead voter."""
    fetches = iter([True, False])
    monkeypatch.setattr(brokers.own_problems, "ask", lambda *_: {1: None})
    monkeypatch.setattr(brokers, "_fetches", lambda *_: next(fetches))
    with pytest.raises(Failed, match="still running"):
        brokers.remove(link, 1, dry_run=False)
    link.ask_controller.assert_not_called()


def test_broker_that_is_starting_is_not_taken_for_a_controller(link, monkeypatch):
    views = iter([brokers.partitions.look(link), View("cluster", 1, {1: Mock(), 2: Mock()}, [])])
    monkeypatch.setattr(brokers.own_problems, "ask", lambda *_: {1: None})
    monkeypatch.setattr(brokers.partitions, "look", lambda _: next(views))
    with pytest.raises(Failed, match="still running"):
        brokers.remove(link, 1, dry_run=False)
    link.ask_controller.assert_not_called()
