"""What a broker tells the controller about its logs.

* Each log without a leader reaches each controller in each broker epoch, also after errors. It names a lost folder and a lost synced end.
* The only replica tells how far it is synced: after a sync, in each interval, and before a stop.
* No report is lost among many, or by a change while it is under way.
"""

from copy import copy
from functools import partial

from support.broker.runtime import FakeRuntime
from support.draws import drawn
from support.sizes import size
from tautolog.core.metadata.doubts import NO_DOUBTS, Doubts, Loss, LostReplica
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.partition.losses import synced_ends
from tautolog.core.partition.losses.log_reports import AT_ONCE, MOST_EPOCHS, LogReports
from tautolog.core.runtime.node import Answer, Failure, FailureKind
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.report_logs import ReportLogsResponse

INTERVAL_MS = 5000


class Broker:
    """Broker 1, and a controller that has the reports `known`. It refuses the next `errors` requests."""

    def __init__(self, draws):
        self.draws, self.runtime = draws, FakeRuntime(draws, {synced_ends.INTERVAL: INTERVAL_MS}, lazy=True)
        self.runtime.callee, self.runtime.answer_ms = self.answer, 2
        self.controller_epoch = self.broker_epoch = self.errors = 0
        self.known, self.loses = {}, False
        self.register()

    def answer(self, call):
        if self.loses:
            self.loses = False
            return None
        self.errors -= 1
        if self.errors >= 0 or call.body.broker_epoch != self.broker_epoch:
            refusal = Answer(0, ReportLogsResponse(ErrorCode.KAFKA_STORAGE_ERROR))
            return self.draws.pick([Failure(FailureKind.TIMED_OUT), refusal])
        self.known |= {log.partition_index: log for log in call.body.logs}
        return Answer(0, ReportLogsResponse(0, self.controller_epoch))

    def register(self):
        self.broker_epoch += 1
        self.runtime.register(1, self.broker_epoch)

    def open(self, index, replicas, written):
        partition = self.runtime.open_partition("events", bytes(16), index)
        partition.replicas = replicas
        self.elect(partition, 1)
        for _ in range(written):
            self.write(partition)
        return partition

    def write(self, partition):
        partition.append_internal([(None, b"value")], self.runtime.now)

    def elect(self, partition, leader, doubts=NO_DOUBTS):
        epoch, replicas = partition.leader_epoch + 1, partition.replicas
        state = PartitionImage(replicas, replicas * (leader > 0), leader, epoch, epoch, doubts=doubts)
        partition.update(state, self.runtime.now, frozenset())


@drawn(size(10, 1000))
def test_each_controller_learns_each_log_without_a_leader(draws):
    broker = Broker(draws)
    runtime = broker.runtime
    partitions = [broker.open(at, *one) for at, one in enumerate([([1, 2], 2), ([1, 2], 0), ([1], 2), ([1], 2)])]
    partitions[1].was_in_sync = False
    partitions[1].log.local.watch.manifest.note_loss(partitions[1].log.folder, 1)
    reports = LogReports(runtime, runtime.controller, runtime.metadata, 1)
    for change in ["leader", *(draws.pick(["leader", "controller", "broker"]) for _ in range(4))]:
        draws.step(f"the {change} gets a new epoch")
        broker.known, broker.errors = {}, draws.choose("refused requests", range(3))
        if change == "controller":
            broker.controller_epoch += 1
        elif change == "broker":
            broker.register()
        for partition, synced_end in zip(partitions, (0, 0, 2, 3), strict=True):
            if change == "leader":
                broker.elect(partition, -1, Doubts(synced_by=1, synced_end=synced_end))
                reports.placed(partition)
        assert reports.pending == (change == "leader"), "whether reports are pending"
        runtime.run(1500)
        found = {
            at: (
                log.leader_epoch,
                log.high_watermark,
                log.end_offset,
                len(log.epochs),
                log.was_in_sync,
                log.lost_end,
            )
            for at, log in broker.known.items()
        }
        epoch = partitions[0].leader_epoch
        expected = {0: (epoch, 0, 2, 1, True, 0), 1: (epoch, 0, 0, 0, False, 1), 3: (epoch, 2, 2, 1, True, 3)}
        assert found == expected, f"what the controller knows after a change of the {change}"
    broker.elect(partitions[1], -1, Doubts(lost=[LostReplica(1, bytes(16))]))
    broker.elect(partitions[0], 1, Doubts(losses=[Loss(2, bytes(16), 5, 2)]))
    for partition in partitions:
        reports.placed(partition)
    assert [one.kind for one in runtime.problems.now()] == ["replica-lost", "records-lost"], "the problems"
    for leader in (1, -1):
        broker.elect(partitions[1], leader)
        reports.placed(partitions[1])
    runtime.run(100)
    assert broker.known[1].lost_end == 0, "the loss of a replica that has been in sync since"


@drawn(size(2, 4))
def test_only_replica_reports_its_synced_end_in_each_interval_and_before_a_stop(draws):
    broker = Broker(draws)
    runtime, broker.known = broker.runtime, {}
    alone, shared = broker.open(4, [1], 1), broker.open(5, [1, 2], 1)
    partitions = {("events", one.index): one for one in (alone, shared)}
    ends = synced_ends.SyncedEnds(runtime, runtime.controller, runtime.metadata, runtime.config, partitions, 1)
    stops = []
    runtime.sync_ms = 300
    ends.leads(alone)
    runtime.run(250)
    assert broker.known == {}, "the ends that are reported before their sync"
    for end_offset, duration_ms in enumerate([500, INTERVAL_MS, INTERVAL_MS, 500], 1):
        if end_offset == 4:
            ends.before_stop(lambda: stops.append(broker.known[4].end_offset))
        runtime.run(duration_ms)
        assert {at: log.end_offset for at, log in broker.known.items()} == {4: end_offset}, "the synced ends"
        broker.write(alone)
    runtime.run(synced_ends.STOP_MS)
    assert stops == [4], "the synced end at each call that allows the stop"
    for runtime.sync_ms, broker.errors in ((2 * synced_ends.STOP_MS, 0), (1, 1)):
        stops.clear()
        ends.before_stop(partial(stops.append, 0))
        runtime.run(synced_ends.STOP_MS)
        assert len(stops) == 1, "the calls that allow a stop without the disk or the controller"
    for runtime.sync_ms in (50, 1):
        broker.write(alone)
        ends.before_stop(lambda: None)
        runtime.run(0)
    runtime.run(100)
    assert broker.known[4].end_offset == alone.log_end_offset, "the synced end after a round has overtaken another"


@drawn(size(1, 4))
def test_report_is_not_lost_by_a_change_while_it_is_under_way(draws):
    broker = Broker(draws)

    def reported(one, doubts=NO_DOUBTS, duration_ms=300):
        broker.known = {}
        broker.elect(one, -1, doubts)
        reports.placed(one)
        runtime.run(duration_ms)
        return next((log.lost_end for log in broker.known.values() if log.leader_epoch == one.leader_epoch), None)

    runtime, alone, shared = broker.runtime, broker.open(8, [1], 2), broker.open(9, [1, 2], 2)
    reports, broker.errors = LogReports(runtime, runtime.controller, runtime.metadata, 1), 0
    assert reported(alone, Doubts(lost=[LostReplica(1, bytes(16), 2)])) == 0, (
        "the loss of an only replica that has its log again"
    )
    reports.removed(alone)
    broker.loses = True
    reported(shared)
    reports.reload()
    runtime.run(300)
    assert list(broker.known) == [shared.index], "the reports after an exception has lost a request"
    reported(shared, duration_ms=1)
    assert reported(shared) == 0, "the report of an epoch that begins while the last one is under way"
    for _ in range(MOST_EPOCHS):
        broker.elect(shared, 1)
        broker.write(shared)
    broker.elect(shared, 1)
    reported(shared)
    assert broker.known[shared.index].epochs[-1].epoch == shared.leader_epoch - 2, "the last epoch with records"
    shared.truncating = True
    assert reported(shared) is None, "the report of a log that is being cut"
    shared.truncating = False
    runtime.run(300)
    assert list(broker.known) == [shared.index], "the reports after a cut"
    for disputes in (False, True):
        broker.known, broker.controller_epoch = {}, broker.controller_epoch + 1
        reports.send(shared)  # after an election, this report would depose the leader
        broker.elect(shared, 2)
        reports.placed(shared)
        if disputes:
            reports.send(shared)
        assert not reports.pending, "whether a broker waits for the report of a partition with a leader"
        runtime.run(600)
        assert list(broker.known) == [shared.index] * disputes, "the reports of a follower"


@drawn(size(1, 2))
def test_no_report_is_lost_among_more_than_one_request_has(draws):
    broker = Broker(draws)
    runtime, first, broker.known = broker.runtime, broker.open(0xFFFF, [1], 0), {}
    partitions = {("events", index): copy(first) for index in range(AT_ONCE + 1)}
    for (_, index), one in partitions.items():
        one.index = index
    ends = synced_ends.SyncedEnds(runtime, runtime.controller, runtime.metadata, runtime.config, partitions, 1)
    ends.leads(first)
    broker.write(first)
    ends.leads(first)
    runtime.run(synced_ends.SOON_MS + 50)
    assert len(broker.known) == AT_ONCE + 1, "the number of synced ends"
    reports, broker.known = LogReports(runtime, runtime.controller, runtime.metadata, 1), {}
    for one in partitions.values():
        one.replicas, one.leader = [1, 2], -1
        reports.placed(one)
    runtime.run(50)
    assert (len(broker.known), reports.pending) == (AT_ONCE + 1, False), (
        "the number of reports, and whether some are pending"
    )
