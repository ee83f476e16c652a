"""A rolling upgrade from the previous version to this one, while `tautolog record` uses the cluster."""

import json
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from support.command import command
from support.raw_client import RawClient
from support.served import TIMEOUT_S, Program, wait_for
from tautolog.local.ports import reserve
from tautolog.local.served import Served
from tautolog.protocol.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    ScramCredentialUpsertion,
)
from tautolog.protocol.messages.metadata import MetadataRequest

pytestmark = pytest.mark.slow

PREVIOUS = "47867c5"
"""A commit with data version 1. After a release, this is its tag."""
TAUTOLOG = (sys.executable, "-m", "tautolog")


@pytest.fixture
def brokers(tmp_path):
    """Three running brokers of the previous version."""
    archive = subprocess.run(
        ["git", "archive", PREVIOUS, "reference"], cwd=Path(__file__).parents[3], capture_output=True, check=False
    )
    if archive.returncode:
        pytest.skip(f"this clone does not have {PREVIOUS}")
    subprocess.run(["tar", "x"], cwd=tmp_path, input=archive.stdout, check=True)
    with ExitStack() as stack:
        ports, started = reserve(6, stack), []
        for node in (1, 2, 3):
            settings = {
                "cluster.id": "upgrade",
                "node.id": node,
                "listeners": f"PLAINTEXT://127.0.0.1:{ports[node - 1]},CONTROLLER://127.0.0.1:{ports[-node]}",
                "controller.quorum.voters": ",".join(f"{n}@127.0.0.1:{ports[-n]}" for n in (1, 2, 3)),
                "default.replication.factor": 3,
                "offsets.topic.num.partitions": 1,
                "offsets.topic.replication.factor": 3,
                "min.insync.replicas": 2,
            }
            broker = Served(
                tmp_path / str(node), settings, program=("env", f"PYTHONPATH={tmp_path}/reference", *TAUTOLOG)
            )
            broker.port = ports[node - 1]
            stack.callback(broker.stop)
            broker.launch()
            started.append(broker)
        for broker in started:
            broker.await_ready()
        yield started


def wait_for_work(broker, history):
    """Wait until the group has committed again, and all replicas are in sync."""
    with history.open() as events:
        events.read()
        wait_for(lambda: '"type":"ok","f":"commit"' in events.read())
    with RawClient(broker.address) as client:
        wait_for(
            lambda: all(
                len(one.isr_nodes) == 3
                for topic in client.ask(3, 9, MetadataRequest(None)).topics
                for one in topic.partitions
            )
        )


def add_user(broker):
    """Ask for a change that the previous version cannot read."""
    user = ScramCredentialUpsertion("alice", 1, 4096, b"salt", bytes(32))
    with RawClient(broker.address) as client:
        return client.ask(51, 0, AlterUserScramCredentialsRequest([], [user])).results[0]


def test_rolling_upgrade_loses_nothing(brokers, tmp_path):
    history, bootstrap = tmp_path / "history.jsonl", ",".join(broker.bootstrap for broker in brokers)
    options = ["--bootstrap", bootstrap, "--out", history, "--seconds", "3600", "--rate", "100", "--json"]
    with Program([*TAUTOLOG, "record", *options], stdout=subprocess.PIPE) as record:
        wait_for(history.exists)
        wait_for_work(brokers[0], history)
        for upgraded in brokers:
            if upgraded is brokers[-1]:  # it restarted last, so a new broker is the controller
                assert "needs a newer Tautolog on broker 3" in add_user(brokers[0]).error_message
            upgraded.program = TAUTOLOG
            upgraded.settings["allow.anonymous.listeners"] = "PLAINTEXT,CONTROLLER"
            # All brokers restart in each mix, so that both versions lead and follow.
            for broker in brokers if upgraded is not brokers[-1] else [upgraded]:
                assert broker.stop() == 0
                wait_for_work(broker.start(), history)
                topic = f"topic-{upgraded.port}-{broker.port}"
                assert command("topic", "create", topic, "--bootstrap", broker.bootstrap)[0] == 0
        assert add_user(brokers[0]).error_code == 0
        record.terminate()
        result = json.loads(record.communicate(timeout=TIMEOUT_S)[0])
    assert (record.returncode, result["counts"]["unknown"]) == (0, 0), result
    for broker in brokers:
        assert broker.stop() == 0
        code, text = command("fsck", broker.data)
        assert code == 0, text
