"""A fault takes a record unless another disk has a copy that its broker can still serve."""

from unittest.mock import Mock

import pytest

from tautolog.campaign.healing.ledger import Kept, Ledger
from tautolog.core.partition.storage.folders import DELETED
from tautolog.sim.disk import SimDisk
from tautolog.sim.losses import Cause, Loss

FOLDER = "orders-0@" + "A" * 22
RECORD = Kept("orders", bytes(16), 0, 0, 1, b"the batch", 2**63, FOLDER, 0)


@pytest.mark.parametrize(
    ("folder", "torn", "is_copy"),
    [(FOLDER, False, True), (FOLDER + DELETED, False, False), (FOLDER + "-aside", True, False), (FOLDER, True, True)],
    ids=["log", "deleted before the fault", "torn and set aside", "torn and fetched again"],
)
def test_what_counts_as_a_copy_when_a_disk_is_wiped(folder, torn, is_copy):
    ledger, wiped, other = Ledger(Mock(), Mock()), SimDisk(), SimDisk()
    wiped.append(f"{FOLDER}/0.log", RECORD.data)
    other.append(f"{folder}/0.log", RECORD.data)
    ledger._committed[RECORD] = None
    ledger._torn = {wiped: set(), other: {RECORD} if torn else set()}
    if torn:  # the recovery does not take it into its log
        ledger.opened(Mock(disk=other, partition=Mock(topic_id=RECORD.topic_id, index=0), at=lambda _: None))
    wiped.wipe()
    ledger._lose(wiped, [Loss(Cause.WIPE, 2, FOLDER, frozenset(), destroyed=frozenset({RECORD.place}))])
    assert (RECORD not in ledger._taken) is is_copy
