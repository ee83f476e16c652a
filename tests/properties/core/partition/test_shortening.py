"""A leader lacks records of its follower.

* A record that may be committed stays in the log, or is durable in an entry that the broker has heard of.
* Records that no leader has committed go without any work for an operator.
* The follower gets its leader's log, or asks the controller for another leader. It never asks in vain.
* If the disk fails or the leader changes meanwhile, such a record stays in the log. In each case the follower fetches again, once.
"""

from itertools import chain

import pytest

from support.broker.runtime import FakeRuntime
from support.draws import drawn
from support.sizes import size
from tautolog.core.log.corruption import aside
from tautolog.core.metadata.doubts import NO_DOUBTS, DoubtfulElection, Doubts
from tautolog.core.partition.losses.log_reports import LogReports
from tautolog.core.partition.losses.set_aside_truncation import AGAIN_MS, truncate_and_set_aside
from tautolog.core.partition.losses.truncation_guard import TruncationGuard
from tautolog.protocol.records.record import build

END = 5
EPOCH, LEADER_EPOCH, BROKER_EPOCH = 3, 9, 70
SHARED_TO = {
    (-1, 0): 0,
    (EPOCH - 1, 4): 1,
    (EPOCH, 2): 2,
    (EPOCH, 4): 4,
    (EPOCH, END): END,
    (EPOCH + 1, 3): END,
}
"""For the end of a leader's log: the offset from which it has surely lacked the records of the follower."""


def set_aside(disk):
    """The offsets of each entry."""
    return [[batch.base_offset for batch, _ in aside.batches(disk, one)] for one in aside.entries(disk)]


class Follower(FakeRuntime):
    """Broker 1, with five records. `disputes` are its requests to the controller, and `named` the entries that it has heard of."""

    def __init__(self, draws):
        super().__init__(draws, {}, lazy=True)
        self.register(1, BROKER_EPOCH)
        self.disputes, self.named, self.fetches = [], [], []
        self.callee = self.disputes.append
        self.guard = TruncationGuard(self, self.metadata, LogReports(self, self.controller, self.metadata, 1))
        self.partition = self.open_partition("events", bytes(16), 0)
        self.log, rolls_at = self.partition.log, draws.choose("a second segment begins at", [None, *range(1, END)])
        self.log.local.watch.set_aside = self.named.append
        for offset in range(END):
            if offset == rolls_at:
                self.log.local.roll(self.now)
            epoch = EPOCH if offset else EPOCH - 1
            self.partition.append_fetched(
                build([(None, b"value")], timestamp=1, base_offset=offset, leader_epoch=epoch), self.now
            )

    def fetch_again(self):
        self.fetches.append("while it is cut" if self.partition.truncating else "after the cut")


def draw_doubts(draws, kind, offset):
    # The first election gave the follower its records. The last one can add no doubt to the one before it.
    first = DoubtfulElection(EPOCH, EPOCH - 1, 1)
    if kind == "clean":
        return NO_DOUBTS._replace(elections=[first])
    election = DoubtfulElection(
        draws.choose(f"epoch of that election (now it is {LEADER_EPOCH})", [LEADER_EPOCH, LEADER_EPOCH - 1]),
        EPOCH + (kind == "after other leaders"),
        offset,
        leaders_between=kind == "after other leaders",
        trusted=[draws.between(1, 2)],
        seemed_complete=draws.below(3) > 0,
        after_crash=draws.below(2) == 1,
    )
    compared = draws.choose(
        f"broker epoch of the compared log (now it is {BROKER_EPOCH})", [BROKER_EPOCH, BROKER_EPOCH - 1]
    )
    doubts = Doubts(
        elections=[first, election, election._replace(seemed_complete=True, after_crash=False)], heard=[compared]
    )
    return doubts._replace(unclean=election) if kind == "unclean" else doubts


@pytest.mark.slow
@drawn(size(150, 6000))
def test_follower_destroys_no_record_that_may_be_committed(draws):
    follower = Follower(draws)
    partition, log, disk = follower.partition, follower.log, follower.storage
    offset = draws.choose("the leader lacks the records from offset", range(1, END))
    partition.leader, partition.leader_epoch = 2, LEADER_EPOCH
    log.local.high_watermark = draws.choose("high watermark of the follower", [offset, offset, offset - 1, offset + 1])
    leader_committed = draws.choose("high watermark of the leader", [offset, offset, offset - 1, offset + 1])
    kind = draws.choose("election", ["clean", "doubtful", "doubtful", "after other leaders", "unclean"])
    partition.doubts = doubts = draw_doubts(draws, kind, offset)

    committed = log.high_watermark > offset
    may_be_committed = committed or kind != "clean"
    copies = all(segment.base_offset != offset for segment in log.segments)  # a whole segment is only renamed
    trouble = draws.choose("trouble", ["", "", "", "", "new epoch", *["append", "rename", "late new epoch"] * copies])
    if trouble in {"append", "rename"}:
        disk.fail(trouble, f"*{aside.COPYING}")
    draws.step("the follower learns of the difference")
    if not follower.guard.intercepts_truncation(partition, offset, leader_committed, follower.fetch_again):
        partition.truncate(offset, follower.fetch_again)
    follower.run(follower.sync_ms * (trouble == "late new epoch"))
    partition.leader_epoch += trouble.endswith("epoch")
    if follower.run(AGAIN_MS + 100, lambda: log.end_offset < END) and may_be_committed and copies:
        durable = [offsets[:1] for offsets in set_aside(disk.copy(durable=True))]
        assert durable == [[offset]], "the log is cut before its copy is durable"
    follower.run(AGAIN_MS + 100)
    disk.heal()

    entries, has_disputed = set_aside(disk), bool(follower.disputes)
    assert offset <= log.end_offset, "a record that the leader has is gone"
    if may_be_committed:
        assert [*range(log.end_offset), *chain(*entries)] == [*range(END)], "each record is in one place"
        assert not (trouble and entries)
    else:
        assert (entries, has_disputed) == ([], False), "an ordinary failover needs an operator or another election"
    if committed:
        assert all(entry.acknowledged for entry in aside.entries(disk)), "health would call the records harmless"
    if committed and kind == "clean" and leader_committed <= offset:
        assert log.end_offset == END, "consumers lose records that another election would have given back"
    if has_disputed:
        assert log.end_offset == END, "the follower asks for an election without the records that would win it"
        assert (doubts.heard, doubts.elections[-1].leader_epoch) != ([BROKER_EPOCH], LEADER_EPOCH), "it has just lost"
    elif not trouble:
        assert log.end_offset == offset, "the follower can never be in sync"
    assert sorted({path.partition("/")[0] for path in disk.files()} - {log.folder}) == follower.named * len(entries)
    assert follower.fetches == ["after the cut"]
    assert log.high_watermark <= log.end_offset


@drawn(size(30, 500))
def test_log_that_begins_again_sets_aside_what_any_doubtful_leader_has_lacked(draws):
    follower = Follower(draws)
    ends = [draws.choose("epoch and end of a leader", list(SHARED_TO)) for _ in range(2)]
    follower.partition.doubts = Doubts(
        elections=[DoubtfulElection(LEADER_EPOCH, *end, seemed_complete=True) for end in ends]
    )
    first = min(SHARED_TO[end] for end in ends)
    assert follower.guard.intercepts_restart(follower.partition, follower.fetch_again) == (first < END)
    follower.run(100)
    assert follower.log.end_offset == first
    assert set_aside(follower.storage) == [[*range(first, END)]] * (first < END)
    assert follower.fetches == ["after the cut"] * (first < END)


@drawn(size(4, 10))
def test_follower_disputes_a_leader_whose_epoch_it_has_seen_end(draws):
    follower = Follower(draws)
    partition = follower.partition
    partition.leader, partition.leader_epoch = 2, draws.choose("epoch of the leader", [EPOCH - 1, EPOCH])
    has_ended = partition.leader_epoch < EPOCH
    assert follower.guard.disputes_epoch(partition, follower.fetch_again) == has_ended
    follower.run(AGAIN_MS)
    assert len(follower.disputes) == len(follower.fetches) == has_ended


@drawn(size(40, 1000))
def test_cut_that_the_disk_interrupts_loses_no_record(draws):
    follower = Follower(draws)
    log, disk = follower.log, follower.storage
    log.local.high_watermark = END
    offset = draws.choose("first offset that is cut", [*range(1, END), *[log.segments[-1].base_offset] * 4])
    if draws.choose("the log has a checkpoint", [False, False, True]):
        log.prepare_close()
        disk.sync_all()
        log.close()
    operation = draws.choose("the disk refuses to", ["truncate", "truncate", "remove", "rename", "replace"])
    disk.fail(operation, f"{log.folder}/*", after=draws.choose("after so many successes", [0, 0, 1]))
    truncate_and_set_aside(
        follower, follower.partition, offset, aside.Reason("the test cuts them"), follower.fetch_again
    )
    follower.run(AGAIN_MS + 100)
    disk.heal()
    entries = [one for one in aside.entries(disk) if one.folder in follower.named]
    kept = {batch.base_offset for one in entries for batch, _ in aside.batches(disk, one)}
    assert sorted(kept.union(range(log.end_offset))) == [*range(END)]
    assert not follower.partition.truncating
