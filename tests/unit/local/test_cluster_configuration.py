"""The configuration files that `tautolog serve --brokers` writes."""

from __future__ import annotations

from tautolog.cli.serve import syncing
from tautolog.client.config_files import read_settings
from tautolog.local.brokers import Plan, configure


def test_restarted_broker_syncs_as_before(tmp_path):
    plan = Plan(tmp_path, "127.0.0.1", 0, 3, (), (), {}, "always", 250, "info")
    for path in configure(plan).values():
        assert syncing(read_settings(path), None, None) == ("always", 250)
