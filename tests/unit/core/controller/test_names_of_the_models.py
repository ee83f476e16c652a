"""The core and the models use the same names for protections and actions."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

import tautolog.core
from tautolog.core.runtime.protections import Protection
from tautolog_spec.bugs import BUGS
from tautolog_spec.models import load

MODELS = {
    "replication",
    "replication-async",
    "replication-elr",
    "replication-healing",
    "kip-320",
    "quorum",
    "quorum-disks",
    "quorum-voters",
    "groups",
    "transactions",
    "transactions-1",
    "transactions-disks",
    "groups-disks",
    "groups-848",
    "share",
    "remote-storage",
    "remote-claim",
}
ELSEWHERE = {
    "QUORUM_ONE_VOTER_A_CHANGE",  # a request names only one voter; the others are rules for clients
    "KAFKA_9807_ONE_LOOK",  # a fetch is one step, so no transaction begins while it reads
    "OFFSET_COMMIT_ORDER",
    "OFFSET_RESET_NEW_PARTITIONS",
    "REVOKE_BEFORE_ASSIGN",
    "REJOIN_DROPS_PARTITIONS",
    "STICKY_ASSIGNMENT",
    "KAFKA_19476_TIMER_CANCELLED",  # a lock is a deadline, and has no timer of its own
    "KAFKA_19476_TIMEOUT_NOTED",  # the same
    "KAFKA_19859_START_NEVER_BACK",  # the start offset is only moved past finished or deleted records
    "REMOTE_UNIQUE_KEYS",  # the format of a key has the leader epoch and an id
}


def test_each_protection_of_the_models_exists_in_the_core():
    assert {bug.fix.name for bug in BUGS if bug.model in MODELS} == {each.name for each in Protection} | ELSEWHERE


NOT_OF_THE_BROKER = {
    *("poll", "process", "send_offset_commit", "stabilize_membership"),
    *("revoke_partition", "apply_assignment"),
    *("begin_transaction", "send_batch", "request_commit", "request_abort"),
}
"""Actions of consumers, and an assumption of the model."""


@pytest.mark.parametrize("name", ["quorum", "replication-elr", "groups", "groups-848", "transactions", "share"])
def test_each_action_of_a_model_is_a_function_of_the_core_or_is_mentioned_there(name):
    folder = Path(tautolog.core.__file__).parent
    core = "".join(path.read_text("utf-8") for path in folder.rglob("*.py") if path.parent.name != "messages")
    named = set(re.findall(r"def _?(\w+)\(", core)) | set(re.findall(r"`(\w+)`", core))
    actions = {action.name.removesuffix("_with_empty_log") for action in load(name).without().actions}
    assert actions - NOT_OF_THE_BROKER <= named
