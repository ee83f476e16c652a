"""The drill of the elections by the logs: played brokers write, fall behind, end, lose or swap their data, and return in any order.

`copies` has the rules for each election. Beside those:

* The metadata knows which replicas have crashed while they were complete, and which have lost their logs.
* Only a current report of a live follower deposes a leader. A report of the only replica tells how far it is synced.
* Many partitions are all elected in time, and no merge of old elections forgets one of them.
"""

from __future__ import annotations

from copy import copy
from functools import partial
from itertools import permutations
from typing import Final

from support.drills.control.copies import Copies, Copy, Waits
from support.drills.control.played import PlayedCluster
from support.drills.expecting import expect, fail
from tautolog.core.controller.by_logs import AT_ONCE, LOOK_MS, TIMEOUT
from tautolog.core.controller.partitions import UNCLEAN
from tautolog.core.metadata.doubts import MOST_ELECTIONS, NO_DOUBTS, DoubtfulElection, Doubts, Loss
from tautolog.core.metadata.image import Topic
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.report_logs import ReportedEpoch, ReportedLog, ReportLogsRequest
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_BROKERS: Final = (1, 2, 3, 4)
_SESSION_MS: Final = 2000
_BEAT_MS: Final = 1500


class ElectionDrill:
    """One drill."""

    _topic: Topic

    def __init__(self, stream: Stream) -> None:
        self._variant, self._stream = stream.below(8), stream
        self._long_ms = stream.pick([5000, 5000, 5000, 300])
        settings = {"broker.session.timeout.ms": _SESSION_MS, TIMEOUT: self._long_ms}
        self._cluster = PlayedCluster(stream, settings | {"auto.leader.rebalance.enable": "false"})
        self._cluster.committed = self._committed
        self._running: list[int] = []
        self._disks, self._last_disk = dict.fromkeys(_BROKERS, 0), 0
        self._crashed: set[int] = set()
        self._old_disks: dict[int, tuple[int, list[Copy]]] = {}
        self._partitions: list[Copies] = []
        self._backup: list[dict[int, Copy]] = []
        self._asked = False

    def run(self) -> None:
        """Raises `CheckFailed`."""
        for number in range(3):
            self._begin(f"story-{number}", unclean=number == 0 and self._variant % 2 == 0)
            for _ in range(2):
                self._work()
                self._backup = [dict(one.logs) for one in self._partitions]
                self._work()
                self._outage()
            self._partitions, self._old_disks = [], {}
            self._cluster.controller.delete_topics([self._topic])
        _merge(self._stream)
        if self._variant == 7:
            self._many()

    def _begin(self, name: str, *, unclean: bool) -> None:
        stream = self._stream
        for node_id in _BROKERS:
            if node_id not in self._running:
                self._start(node_id)
        waits = Waits(min(_SESSION_MS, self._long_ms), self._long_ms, unclean, stream.pick([1, 2, 2, 2, 3]))
        configs = {"min.insync.replicas": str(waits.min_isr), "unclean.leader.election.enable": str(unclean).lower()}
        size = stream.pick([3, 3, 3, 3, 3, 4, 2, 1])
        self._topic = self._cluster.place(name, [self._order()[:size] for _ in range(5)], configs)
        self._partitions = [
            Copies(state, waits, copy(state), dict.fromkeys(state.replicas, Copy(was_in_sync=True)))
            for state in self._topic.partitions
        ]

    def _order(self) -> list[int]:
        return sorted(_BROKERS, key=lambda _: self._stream.below(100))

    # checks

    def _live(self) -> dict[int, int]:
        return {one.node_id: one.epoch for one in self._cluster.image.brokers.values() if one.active}

    def _committed(self) -> None:
        live = self._live()
        for one in self._partitions:
            one.changed(self._cluster.now_ms, live, asked=self._asked)

    def _look(self) -> None:
        live = self._live()
        for one in self._partitions:
            one.look(self._cluster.now_ms, live)
            doubts = one.state.doubts
            found = {lost.node_id for lost in doubts.lost}, set(doubts.crashed)
            expect(
                "the replicas that have lost their logs, and the complete ones that have crashed,",
                found,
                (set(one.lost), one.crashed),
                Guarantee.RECORDS_SURVIVE,
            )

    def _wait(self, duration_ms: int) -> None:
        for start_ms in range(0, duration_ms, _BEAT_MS):
            self._cluster.refuses = self._stream.below(8) == 0
            self._cluster.run(min(_BEAT_MS, duration_ms - start_ms))
            for one in self._partitions * self._cluster.refuses:
                one.delay()
            self._cluster.refuses = False
            for node_id in self._running:
                self._cluster.beat(node_id)
            self._look()

    # replication

    def _work(self) -> None:
        """Each leader gets other in-sync replicas, and writes records, which may not reach all of them."""
        stream = self._stream
        for index, one in enumerate(self._partitions):
            state = one.state
            if state.leader not in self._running:
                continue
            others = [node for node in state.replicas if node != state.leader and node in self._running]
            isr = [state.leader, *stream.some(others, 750_000)]
            if all(self._follow(index, node) for node in isr[1:]):
                if set(isr) != set(state.isr):
                    self._cluster.propose(self._topic, index, isr)
                self._write(one, isr)
        self._look()

    def _write(self, one: Copies, isr: list[int]) -> None:
        stream, state = self._stream, one.state
        epochs = one.logs[state.leader].epochs + (state.leader_epoch,) * stream.below(3)
        if len(isr) >= min(one.waits.min_isr, len(state.replicas)) and stream.below(4):
            one.committed = epochs
            for node in isr:
                known = len(epochs) if node == state.leader or stream.below(2) else one.logs[node].high_watermark
                one.logs[node] = one.logs[node]._replace(epochs=epochs, high_watermark=known)
            epochs += (state.leader_epoch,) * stream.below(2)
        for node in (state.leader, *stream.some(isr, 300_000)):
            one.logs[node] = one.logs[node]._replace(epochs=epochs)

    def _follow(self, index: int, node_id: int) -> bool:
        """Copy the log of the leader, or dispute it and return False."""
        one = self._partitions[index]
        own, leader = one.logs[node_id], one.logs[one.state.leader]
        shared = max(end for end in range(len(own.epochs) + 1) if leader.has(own.epochs[:end]))
        if (
            shared < len(own.epochs)
            and (shared < own.high_watermark or self._stream.below(6) == 0)
            and self._stream.below(3)
        ):
            self._dispute(index, node_id)
            return False
        one.logs[node_id] = own._replace(epochs=leader.epochs, high_watermark=min(own.high_watermark, shared))
        return True

    def _dispute(self, index: int, node_id: int) -> None:
        state, by_logs, epoch = self._partitions[index].state, self._cluster.brokers.by_logs, self._live()[node_id]
        leader, late = state.leader, self._described(index, node_id)
        late.leader_epoch -= 1
        by_logs.report(ReportLogsRequest(node_id, epoch, [late]))
        by_logs.report(ReportLogsRequest(node_id, epoch - 1, [self._described(index, node_id)]))
        for other in self._cluster.image.brokers.values():
            if not other.active or other.node_id == leader or other.node_id not in state.replicas:
                log = self._described(index, node_id)
                log.lost_end = 0  # a leader's report of a loss counts
                by_logs.report(ReportLogsRequest(other.node_id, other.epoch, [log]))
        expect("the leader after reports that do not count", state.leader, leader, Guarantee.FENCED_BROKER)
        by_logs.report(ReportLogsRequest(node_id, epoch, [self._described(index, node_id)]))
        expect(
            "the leader and its dispute", (state.leader, state.doubts.disputed), (-1, True), Guarantee.RECORDS_SURVIVE
        )

    # reports

    def _described(self, index: int, node_id: int) -> ReportedLog:
        one = self._partitions[index]
        log = one.logs[node_id]
        epochs = [ReportedEpoch(epoch, log.epochs.index(epoch)) for epoch in dict.fromkeys(log.epochs)]
        offsets = 0, log.high_watermark, len(log.epochs)
        return ReportedLog(
            self._topic.topic_id, index, one.state.leader_epoch, *offsets, epochs, log.was_in_sync, log.lost_end
        )

    def _report(self, node_id: int) -> None:
        logs, disk, cluster = [], self._disks[node_id], self._cluster
        for index, one in enumerate(self._partitions):
            if one.state.leader < 0 and node_id in one.logs:
                logs.append(self._described(index, node_id))
                log = one.reported[node_id] = one.logs[node_id]
                if node_id in one.lost and one.lost[node_id][0] == disk and one.lost[node_id][1] <= len(log.epochs):
                    del one.lost[node_id]
                if log.lost_end > len(log.epochs):
                    one.lost.setdefault(node_id, (disk, log.lost_end))
        if logs:
            body, end_offset = (
                ReportLogsRequest(node_id, cluster.image.brokers[node_id].epoch, logs),
                cluster.metadata.end_offset,
            )
            cluster.refuses = self._stream.below(8) == 0
            error, cluster.refuses = cluster.brokers.by_logs.report(body), False
            if error and cluster.metadata.end_offset == end_offset:
                error = cluster.brokers.by_logs.report(body)
            expect("the error of a report", error, ErrorCode.NONE, Guarantee.PROGRESS)
        self._look()

    def _report_all(self, per_million: int = 1_000_000) -> None:
        for node_id in self._stream.some(self._running, per_million):
            self._report(node_id)

    # faults

    def _outage(self) -> None:
        stream, cluster = self._stream, self._cluster
        at_once = stream.below(3) == 0
        for node_id in self._order()[stream.pick([0, 0, 1]) :]:
            if node_id in self._running:
                self._end(node_id)
                if not at_once:
                    self._work()
        self._report_all(800_000)
        for node_id in self._order():
            if node_id not in self._running and stream.below(8):
                self._spoil(node_id)
                self._start(node_id)
            if stream.below(10) == 0:
                cluster.fail_over()
                for one in self._partitions:
                    one.forget()
            self._report_all(700_000)
            if stream.below(8) == 0 and self._running:  # its report must not count any more
                self._end(gone := stream.pick(self._running))
                if stream.below(2):
                    self._spoil(gone)
                    self._start(gone, reports=False)
            self._wait(stream.pick([0, 0, 900, _SESSION_MS + 3 * LOOK_MS, self._long_ms + 3 * LOOK_MS]))
            if stream.below(12) == 0:
                self._ask_operator()
            if stream.below(3) == 0:
                self._work()
        self._report_all()
        self._sync_ends()

    def _end(self, node_id: int) -> None:
        self._running.remove(node_id)
        self._cluster.beat(node_id, fenced=True)
        if self._stream.below(2):
            self._crashed.add(node_id)
        self._look()

    def _spoil(self, node_id: int) -> None:
        stream, kind = self._stream, self._stream.below(12)
        own = [(one, backup) for one, backup in zip(self._partitions, self._backup, strict=True) if node_id in one.logs]
        logs = [one.logs[node_id] for one, _ in own]
        if node_id in self._old_disks and kind < 8:
            self._disks[node_id], logs = self._old_disks.pop(node_id)
            self._crashed.add(node_id)
        elif kind < 2:
            self._old_disks[node_id] = self._disks[node_id], logs
            self._disks[node_id] = self._last_disk = self._last_disk + 1
            logs = [Copy()] * len(logs)
            self._crashed.add(node_id)
        elif kind < 5:
            logs = [backup[node_id] for _, backup in own]
        elif kind < 7:
            ends = [stream.below(len(log.epochs) + 1) for log in logs]
            logs = [
                Copy(log.epochs[:end], min(log.high_watermark, end), lost_end=len(log.epochs) * (kind == 5))
                for log, end in zip(logs, ends, strict=True)
            ]
        for (one, _), log in zip(own, logs, strict=True):
            one.logs[node_id] = log._replace(was_in_sync=False)

    def _start(self, node_id: int, *, reports: bool = True) -> None:
        cluster, disk, clean = self._cluster, self._disks[node_id], node_id not in self._crashed
        known = cluster.image.brokers.get(node_id)
        old_disk = disk if known is None else known.log_dirs[0][-2]
        for one in self._partitions:
            one.reported.pop(node_id, None)
            if one.lost.get(node_id) == (disk, 0):
                del one.lost[node_id]
            elif disk != old_disk and node_id in one.logs:
                one.lost.setdefault(node_id, (old_disk, 0))
            if not clean and node_id in one.state.elr and len(one.logs) > 1:
                one.crashed.add(node_id)
        cluster.register(node_id, clean=clean, disk=disk)
        for one in self._partitions:
            if any(
                loss[:3] == (node_id, cluster.image.brokers[node_id].log_dirs[0], 0) for loss in one.state.doubts.losses
            ):
                fail(f"the loss of broker {node_id} stays, although its old disk has returned", Guarantee.NO_OPERATOR)
        self._crashed.discard(node_id)
        if reports:
            self._report(node_id)
        self._running.append(node_id)
        cluster.beat(node_id)
        self._look()

    def _ask_operator(self) -> None:
        cluster, self._asked = self._cluster, True
        cluster.partitions.elect([cluster.named(self._topic.name, at) for at in range(len(self._partitions))], UNCLEAN)
        self._asked = False
        for one in self._partitions:
            if one.state.leader < 0 and one.logs.keys() & self._running:
                fail("an operator asks for an unclean election, and no running replica leads", Guarantee.ADMIN_CHANGES)
        cluster.partitions.elect([cluster.named(self._topic.name, at) for at in range(len(self._partitions))], UNCLEAN)
        losses = [loss for one in self._partitions if one.state.leader >= 0 for loss in one.state.doubts.losses]
        expect("the losses that an operator has accepted", losses, [], Guarantee.ADMIN_CHANGES)

    def _sync_ends(self) -> None:
        for index, one in enumerate(self._partitions):
            if (leader := one.state.leader) >= 0:
                log = self._described(index, leader)
                self._cluster.brokers.by_logs.report(ReportLogsRequest(leader, self._live()[leader], [log]))
                expected = log.end_offset if len(one.logs) == 1 else 0
                expect(
                    f"the synced end of {one.state.replicas}",
                    one.state.doubts.synced_end,
                    expected,
                    Guarantee.NO_SILENT_LOSS,
                )

    def _many(self) -> None:
        """One look needs several steps."""
        cluster = self._cluster
        for node_id in {1, 2}.difference(self._running):
            self._start(node_id)
        topic = cluster.place("many", [[1, 2]] * (AT_ONCE + 2), {"min.insync.replicas": "2"})
        for node_id in (1, 2):
            self._end(node_id)
        self._crashed.clear()
        self._start(1)
        epoch = topic.partitions[0].leader_epoch
        logs = [ReportedLog(topic.topic_id, at, epoch, 0, 0, 1, [ReportedEpoch(0, 0)]) for at in range(AT_ONCE + 2)]
        cluster.brokers.by_logs.report(ReportLogsRequest(1, self._live()[1], logs))
        for _ in range(3):
            cluster.run(_BEAT_MS)
            cluster.beat(1)
        expect("the leaders of many partitions", {one.leader for one in topic.partitions}, {1}, Guarantee.NO_OPERATOR)


def _merge(stream: Stream) -> None:
    doubts, same = NO_DOUBTS, partial(expect, guarantee=Guarantee.LAST_COPY)
    ends = [(epoch, offset) for epoch in range(MOST_ELECTIONS + 3) for offset in (1, 3, 5)]
    for epoch in range(2, MOST_ELECTIONS + 5):
        new = DoubtfulElection(epoch, stream.below(epoch), stream.between(1, 5), stream.below(4) == 0, [epoch])
        before, doubts = doubts, doubts.after(new, [])
        if epoch > MOST_ELECTIONS:
            same(
                "the ends of logs whose doubt is forgotten",
                [end for end in ends if before.passed_over(*end) and not doubts.passed_over(*end)],
                [],
            )
            same(
                "the trusted replicas of all elections",
                {node for one in doubts.elections for node in one.trusted},
                set(range(2, epoch + 1)),
            )
    for two in permutations([(1, 1, False), (0, 3, False), (1, 5, True)], 2):
        before = Doubts(elections=[DoubtfulElection(epoch, *one) for epoch, one in enumerate(two, 2)])
        doubts = before
        for epoch in range(4, MOST_ELECTIONS + 3):
            doubts = doubts.after(DoubtfulElection(epoch, epoch - 1, 9), [])
        same(
            f"the forgotten doubts of {two}",
            [end for end in ends[:9] if before.passed_over(*end) and not doubts.passed_over(*end)],
            [],
        )
    certain = Loss(0, bytes(16), 9, 5)
    losses = NO_DOUBTS.with_losses([Loss(node, bytes(16), 5, 5) for node in range(MOST_ELECTIONS)]).with_losses(
        [certain]
    )
    same("the first of many losses", losses.losses[0], certain)
