"""The check that an application's connection leads to the worker's store."""

from tautolog.worker.sending import own_stores


def test_store_that_does_not_respond_is_no_evidence_and_blocks_no_sender(postgresql, monkeypatch):
    # A pooler queues the query for as long as the senders' own transactions fill its pool.
    url = postgresql.schema().url
    monkeypatch.setitem(own_stores.TABLE, "postgresql", "SELECT 'other'")
    monkeypatch.setattr(own_stores, "RESPONSE_SECONDS", 60)
    assert not own_stores._may_be(url, "postgresql", "own")
    monkeypatch.setitem(own_stores.TABLE, "postgresql", "SELECT 'other' FROM pg_sleep(5)")
    monkeypatch.setattr(own_stores, "RESPONSE_SECONDS", 0.01)
    assert own_stores._may_be(url, "postgresql", "own")
