"""The configuration files that `tautolog serve --brokers` writes."""

from __future__ import annotations

import shlex

from support.logs import lines_of
from tautolog.cli.server.serve import syncing
from tautolog.client.config_files import read_settings
from tautolog.local.brokers import Plan, _tell, configure


def test_restarted_broker_syncs_as_before(tmp_path):
    plan = Plan(tmp_path, "127.0.0.1", 0, 3, (), (), {}, "always", 250, "info")
    for path in configure(plan).values():
        assert syncing(read_settings(path)) == ("always", 250)


def test_hint_for_a_restart_can_be_pasted_into_a_shell(tmp_path, caplog):
    plan = Plan(tmp_path / "Ann's data", "127.0.0.1", 0, 3, (), (), {}, "always", 250, "info")
    _tell(plan, 2, 137)
    hint = lines_of(caplog)[-1].partition("restart it with: ")[2]
    assert shlex.split(hint) == ["tautolog", "serve", "--config", str(configure(plan)[2])]
