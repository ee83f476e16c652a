"""Bugs in the replication between brokers, in the metadata quorum and in its controller."""

from tautolog.core.coordinator.journal import Journal
from tautolog.core.log.epochs import EpochCache
from tautolog.core.partition.fetcher import Fetcher
from tautolog.core.partition.followers import Followers
from tautolog.core.partition.in_sync import InSync
from tautolog.core.partition.partition import Partition
from tautolog.core.quorum.leader import Leader

from . import Bug


def acknowledges_records_that_only_the_leader_has(patch):
    patch.setattr(InSync, "committed", lambda self, log_end, min_isr: log_end)


def one_follower_is_enough_for_a_commit(patch):
    def committed(self, log_end, min_isr):
        ends = [self.progress[node].end_offset for node in self.maximal if node in self.progress]
        return min(log_end, max(ends, default=log_end if self.isr == [self._node_id] else -1))

    patch.setattr(InSync, "committed", committed)


def high_watermark_is_one_too_high(patch):
    real = InSync.committed

    def committed(self, log_end, min_isr):
        offset = real(self, log_end, min_isr)
        return min(offset + 1, log_end) if offset >= 0 else offset

    patch.setattr(InSync, "committed", committed)


def follower_truncates_one_record_too_few(patch):
    real = Partition.truncate
    patch.setattr(
        Partition, "truncate", lambda self, end_offset, then: real(self, min(end_offset + 1, self.log.end_offset), then)
    )


def leader_epoch_is_not_recorded(patch):
    real = EpochCache.assign

    def assign(self, epoch, start_offset):
        if epoch % 2 == 0:
            real(self, epoch, start_offset)

    patch.setattr(EpochCache, "assign", assign)


def fetcher_gives_up_after_a_lost_connection(patch):
    real = Fetcher._fetched

    def fetched(self, outcome):
        real(self, outcome)
        self._busy = self._busy or self._session_epoch == 0

    patch.setattr(Fetcher, "_fetched", fetched)


def follower_is_not_told_of_new_records(patch):
    patch.setattr(Followers, "_late", lambda self, session: None)


def controller_counts_records_that_it_has_not_synced(patch):
    real = Leader._end_of

    def end_of(self, voter):
        return self._member.log.end_offset if voter.voter_id == self._member.node_id else real(self, voter)

    patch.setattr(Leader, "_end_of", end_of)


def commit_of_offsets_does_not_wait_for_followers(patch):
    patch.setattr(Journal, "_wait", lambda self, partition, then, **options: then(0))


BUGS = [
    Bug(acknowledges_records_that_only_the_leader_has, "cluster", 0, {"broker-failed"}),
    Bug(one_follower_is_enough_for_a_commit, "cluster", 0, {"broker-failed"}),
    Bug(high_watermark_is_one_too_high, "cluster", 0, {"broker-failed"}),
    Bug(follower_truncates_one_record_too_few, "cluster", 14, {"unconverged"}, slow=True),
    Bug(leader_epoch_is_not_recorded, "cluster", 0, {"unconverged"}, slow=True),
    Bug(fetcher_gives_up_after_a_lost_connection, "cluster", 14, {"unconverged", "unseen", "vanished"}, slow=True),
    Bug(follower_is_not_told_of_new_records, "cluster", 0, {"unconverged"}, slow=True),
    Bug(controller_counts_records_that_it_has_not_synced, "small-cluster", 0, {"broker-failed"}),
    Bug(commit_of_offsets_does_not_wait_for_followers, "small-cluster", 0, {"broker-failed"}),
]
