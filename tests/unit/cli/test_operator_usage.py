"""The commands for operators refuse wrong usage before they connect."""

import pytest

from support.command import command
from tautolog.client.cluster import Cluster


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("cluster --json health", "--json must come after the subcommand health"),
        ("cluster --bootstrap 127.0.0.1:1 drain 3", "--bootstrap must come after the subcommand drain"),
        ("cluster voters --json remove 3", "--json must come after the subcommand remove"),
        ("cluster voters add 4 --address host", "write HOST:PORT"),
        ("cluster moves --wait --cancel", "not both"),
        ("cluster balance --throttle 20", "range"),
        ("cluster config a=1 b", "b only shows"),
        ("cluster config a=1 --delete a", "both set and deleted"),
        ("cluster config --dry-run", "need a change"),
        ("topic alter t --config a=1 --dry-run", "need --replication-factor"),
        ("topic alter t --partitions 2 --replication-factor 2", "separate command"),
        ("transaction list --all --hanging", "leave out --all"),
        ("transaction abort", "give a transactional id"),
        ("transaction abort id --offset 1", "give a transactional id"),
        ("tenant add a --quota producer_byte_rate=fast", "must be a number"),
    ],
)
def test_wrong_usage_is_named(line, text, monkeypatch):
    monkeypatch.setattr(Cluster, "first_connection", lambda *_: pytest.fail("the command connects"))
    code, message = command(*line.split())
    assert code
    assert text in message
