"""Three replicas that copy their leader's log (KIP-101, KIP-279, KIP-320), with elections, kills and power cuts at any moment.

The rules are those of the `replication` model: a replica first truncates to the last epoch that its log shares with the leader's,
and then appends. Two invariants are checked. If two logs have a record with the same epoch at the same offset, all records before
it are the same. Only an unclean election can lose a committed record.
"""

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from support.sizes import size
from support.storage.logs import Seeded, TryLog, everything
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.record import batch_records

pytestmark = pytest.mark.slow

REPLICAS = st.integers(0, 2)
COUNTS = st.lists(st.integers(1, 3), min_size=1, max_size=4)


class Replica(TryLog):
    """One log. `free` is False during a truncation, and `durable` is the end of the synced part."""

    def __init__(self):
        super().__init__(segment_bytes=300, index_interval_bytes=100)
        self.free = True
        self.durable = 0

    def truncated(self):
        self.free = True

    def sync(self):
        """Sync, and call the callbacks that waited for it."""
        actions = self.waiting.copy()
        self.waiting.clear()
        self.disk.sync_all()
        self.durable = self.log.end_offset
        for action in actions:
            action()
        self.durable = min(self.durable, self.log.end_offset)

    def restart(self):
        self.reopen()
        self.free = True
        self.durable = min(self.durable, self.log.end_offset)

    def lose_power(self, seed):
        least = min(self.durable, self.log.end_offset)  # a truncation need not be durable to take effect
        self.disk.power_cut(Seeded(seed))
        assert self.reopen().end_offset >= least
        self.free = True
        self.durable = self.log.end_offset

    def records(self):
        return {record.offset: (epoch, record.value) for epoch, _, record in everything(self.log)}


class Replicated(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.replicas = [Replica() for _ in range(3)]
        self.leader = self.replicas[0]
        self.epoch = 0
        self.number = 0
        self.committed = 0

    @precondition(lambda self: self.leader is not None)
    @rule(counts=COUNTS, readers=st.lists(REPLICAS, max_size=4))
    def append(self, counts, readers):
        """The leader appends a few batches; some followers fetch."""
        for count in counts:
            self.number += 1
            self.leader.append(*[b"%d" % self.number * 10] * count, epoch=self.epoch, producer_id=self.number % 3,
                               producer_epoch=0, base_sequence=self.number)  # fmt: skip
        for index in readers:
            self.fetch(index, 1000)

    @rule(index=REPLICAS, fetches=st.integers(1, 4))
    def catch_up(self, index, fetches):
        for _ in range(fetches):
            self.fetch(index, 250)
            self.replicas[index].sync()

    def fetch(self, index, max_bytes):
        """One fetch of a follower, with the truncation or the append that follows."""
        follower, leader = self.replicas[index], self.leader
        if leader is None or follower is leader or not follower.free:
            return
        own, theirs = follower.log, leader.log
        first = theirs.reader.batch_at(theirs.start_offset)
        begin = theirs.start_offset if first is None else min(first.base_offset, theirs.start_offset)
        if own.end_offset < begin or (own.end_offset == theirs.start_offset > begin and own.size_bytes == 0):
            follower.free = False
            own.restarts.restart_at(
                begin, follower.truncated
            )  # deleted records may be in the same batch as the first kept one
            return
        last_epoch = own.epochs.latest
        if last_epoch >= 0 and own.end_offset > theirs.start_offset:
            epoch, end = theirs.local.end_offset_for_epoch(last_epoch)
            if epoch != last_epoch or end < own.end_offset:
                follower.free = False
                own.truncate(min(own.local.end_offset_for_epoch(epoch)[1], end), follower.truncated)
                return
        elif own.end_offset > theirs.end_offset:
            follower.free = False
            own.truncate(theirs.end_offset, follower.truncated)
            return
        data = theirs.reader.read(
            max(own.end_offset, theirs.start_offset), max_bytes, theirs.end_offset, at_least_one=True
        )
        if data:
            own.append(data, list(batches(data)), follower.now)
        own.local.high_watermark = max(own.high_watermark, min(self.committed, own.end_offset))

    @rule(index=REPLICAS)
    def sync(self, index):
        self.replicas[index].sync()

    @rule(index=REPLICAS)
    def checkpoint(self, index):
        self.replicas[index].log.checkpoints.begin()

    @precondition(lambda self: self.leader is not None)
    @rule()
    def commit(self):
        """As in Raft, the leader counts replicas only for records of its own epoch. They commit the earlier ones."""
        log, known = self.leader.log, self.leader.records()
        for offset in range(self.committed, self.leader.durable):
            holders = [replica for replica in self.replicas if replica.free and offset < replica.durable]
            same = [replica for replica in holders if replica.records().get(offset) == known.get(offset)]
            if offset in known and known[offset][0] == self.epoch and len(same) > 1:
                self.committed = log.local.high_watermark = offset + 1

    @rule(index=REPLICAS, unclean=st.booleans(), counts=COUNTS)
    def elect(self, index, unclean, counts):
        """Elect a replica whose log is as new as a majority's, or any one. It appends at once, so the logs differ."""
        candidate = self.replicas[index]

        def last(replica):
            return replica.log.epochs.latest, replica.log.end_offset

        voters = [replica for replica in self.replicas if last(replica) <= last(candidate)]
        if not candidate.free or (len(voters) < 2 and not unclean):
            return
        self.epoch += 1
        self.leader = candidate
        self.committed = min(self.committed, candidate.log.end_offset) if unclean else self.committed
        for replica in self.replicas:
            replica.log.local.high_watermark = (
                min(replica.log.high_watermark, self.committed) if unclean else replica.log.high_watermark
            )
        self.append(counts, [])

    @rule(index=REPLICAS)
    def kill(self, index):
        self.replicas[index].restart()
        self.step_down(index)

    @rule(index=REPLICAS, seed=st.integers(0, 2**16))
    def lose_power(self, index, seed):
        self.replicas[index].lose_power(seed)
        self.step_down(index)

    def step_down(self, index):
        if self.leader is self.replicas[index]:
            self.leader = None

    @precondition(lambda self: self.leader is not None)
    @rule(offset=st.integers(0, 20))
    def delete_records(self, offset):
        self.leader.log.retention.delete_before(min(offset, self.committed))

    @invariant()
    def logs_match(self):
        records = [replica.records() for replica in self.replicas]
        for first, second in ((0, 1), (0, 2), (1, 2)):
            common = sorted(records[first].keys() & records[second].keys())
            agree = [offset for offset in common if records[first][offset][0] == records[second][offset][0]]
            for offset in common:
                if agree and offset <= agree[-1]:
                    assert records[first][offset] == records[second][offset]

    @invariant()
    def state_matches_the_batches(self):
        for replica in self.replicas:
            log = replica.log
            log.check_invariants()
            epochs, offset = {}, log.start_offset
            for batch, buffer in log.reader.batches(log.start_offset):
                epochs.setdefault(batch.leader_epoch, max(batch.base_offset, log.start_offset))
                assert [record.offset for record in batch_records(buffer, batch)][-1] == batch.last_offset
                offset = batch.next_offset
            assert offset == log.end_offset
            assert [entry for entry in log.epochs.entries if entry[1] < log.end_offset] == list(epochs.items())
            assert log.checkpoints.recovery_point <= max(log.end_offset, log.start_offset)

    @invariant()
    def committed_records_are_on_a_majority(self):
        if self.leader is not None and self.committed:
            assert self.leader.log.end_offset >= self.committed


TestReplicated = Replicated.TestCase
TestReplicated.settings = settings(max_examples=size(25, 600), stateful_step_count=40, report_multiple_bugs=False)
