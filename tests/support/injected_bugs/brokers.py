"""Bugs in the core of the broker: logs, partitions and groups."""

from tautolog.core.groups.classic.rebalances import Rebalances
from tautolog.core.groups.loading import Loading
from tautolog.core.groups.offsets import Offsets
from tautolog.core.log.log import Log
from tautolog.core.log.producers import ProducerStates
from tautolog.core.partition import fetches
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.results import Appended
from tautolog.net.server.node import Driver, Fsync
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.heartbeat import HeartbeatRequest
from tautolog.protocol.records.batch import batches
from tautolog.sim.server_process import ServerProcess

from . import Bug


def acknowledges_records_without_appending_them(patch):
    real = Partition.append
    calls = []

    def append(self, records, now, *more):
        calls.append(1)
        if len(calls) % 20 == 0:
            return Appended(ErrorCode.NONE, self.log_end_offset, -1, 0)
        return real(self, records, now, *more)

    patch.setattr(Partition, "append", append)


def accepts_every_producer_sequence(patch):
    patch.setattr(ProducerStates, "check", lambda self, batch: ErrorCode.NONE)


def appends_refused_records(patch):
    real = Partition.append
    calls = []

    def append(self, records, now, *more):
        calls.append(1)
        done = real(self, records, now, *more)
        if len(calls) % 20 == 0 and done.error == ErrorCode.NONE:
            return Appended(ErrorCode.POLICY_VIOLATION)
        return done

    patch.setattr(Partition, "append", append)


def skips_a_batch_in_fetches(patch):
    real = fetches.read_partition
    calls = []

    def fetch(*arguments, **options):
        calls.append(1)
        data = real(*arguments, **options)
        first = next(batches(data.records or b""), None)
        if first and len(calls) % 10 == 0:
            data.records = data.records[first.size :]
        return data

    patch.setattr(fetches, "read_partition", fetch)


def accepts_commits_of_any_generation(patch):
    patch.setattr(Offsets, "check_commit", lambda self, *arguments: ErrorCode.NONE)


def loses_committed_offsets_at_a_restart(patch):
    patch.setattr(Loading, "read", lambda self: iter(()))


def assigns_the_same_partitions_to_all_members(patch):
    real = Rebalances.assign

    def assign(self, group, assignments):
        first = next(iter(assignments.values()), b"")
        real(self, group, dict.fromkeys(assignments, first))

    patch.setattr(Rebalances, "assign", assign)


def answers_before_the_sync(patch):
    real = ServerProcess.__init__

    def init(self, *arguments, **options):
        real(self, *arguments, **(options | {"fsync": Fsync.NEVER}))

    patch.setattr(ServerProcess, "__init__", init)


def loses_the_last_batch_in_recovery(patch):
    real = Log.opening

    def open_log(self, now, **options):
        yield from real(self, now, **options)
        if self.end_offset > 1 and not self.folder.startswith("__"):
            self._cut(self.end_offset - 1)

    patch.setattr(Log, "opening", open_log)


def never_answers_heartbeats(patch):
    real = Driver.receive

    def receive(self, now, peer, request):
        if not isinstance(request.body, HeartbeatRequest):
            real(self, now, peer, request)

    patch.setattr(Driver, "receive", receive)


def crashes_at_an_empty_fetch(patch):
    real = fetches.is_at_end
    calls = []

    def is_at_end(*arguments):
        calls.append(1)
        if len(calls) == 200:
            raise RuntimeError("a bug")
        return real(*arguments)

    patch.setattr(fetches, "is_at_end", is_at_end)


BUGS = [
    Bug(
        acknowledges_records_without_appending_them,
        "calm",
        5,
        {"vanished", "inconsistent-offsets", "unseen", "lost-write"},
    ),
    Bug(accepts_every_producer_sequence, "network", 7, {"duplicate"}),
    Bug(appends_refused_records, "calm", 5, {"G1a"}),
    Bug(skips_a_batch_in_fetches, "calm", 5, {"poll-skip", "int-poll-skip", "committed-unread"}),
    Bug(accepts_commits_of_any_generation, "process", 110, {"broker-failed"}),
    Bug(loses_committed_offsets_at_a_restart, "process", 4, {"committed-offset-regression"}),
    Bug(assigns_the_same_partitions_to_all_members, "small", 0, {"two-owners"}),
    Bug(answers_before_the_sync, "power-cut", 0, {"vanished"}),
    Bug(loses_the_last_batch_in_recovery, "process", 2, {"vanished", "inconsistent-offsets"}),
    Bug(never_answers_heartbeats, "calm", 6, {"unconverged"}),
    Bug(crashes_at_an_empty_fetch, "calm", 5, {"broker-failed"}),
]
