"""The drill of the doubts: elections by the logs beside the events that are too rare in the drill of the elections.

* A new or lost replica without records does not lead. An election uses no epoch that a log has, and waits anew in each outage.
* A crash, a new disk and the removal of a broker are noted, also while it is in sync, or if the first write fails.
* A loss ends exactly when the log is back. The synced end of an only replica ends when its log may become shorter on purpose.
* The newest epoch alone wins no election, and neither do records that an operator has given up.
* A refused write is no success for any partition of its request.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from support.drills.control.played import FEATURES, PlayedCluster
from support.drills.expecting import expect
from tautolog.core.controller import comparing
from tautolog.core.controller.by_logs import LOOK_MS, TIMEOUT
from tautolog.core.controller.partitions import UNCLEAN
from tautolog.core.metadata import data_version
from tautolog.core.metadata.doubts import NO_DOUBTS, DoubtfulElection, Doubts
from tautolog.core.quorum.voters import Voters
from tautolog.protocol.messages import alter_partition as proposing
from tautolog.protocol.messages.report_logs import ReportedEpoch, ReportedLog, ReportLogsRequest
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.stepped.cluster import directory_id

_WAIT_MS: Final = 4 * LOOK_MS
_same = partial(expect, guarantee=Guarantee.NO_SILENT_LOSS)


class _Story(PlayedCluster):
    """Three brokers and one partition."""

    def __init__(self, stream: Stream, replicas: list[int], *, unclean: bool = False) -> None:
        super().__init__(stream, {"broker.session.timeout.ms": 1 << 30, TIMEOUT: _WAIT_MS})
        for node_id in (1, 2, 3):
            self.register(node_id)
            self.beat(node_id)
        self.topic = self.place(
            "events", [replicas], {"min.insync.replicas": "2", "unclean.leader.election.enable": str(unclean).lower()}
        )
        self.state, self.key = self.topic.partitions[0], self.named("events", 0)

    def fence(self, *ids: int) -> None:
        for node_id in ids:
            self.beat(node_id, fenced=True)

    def tell(self, node_id: int, end_offset: int, epoch: int = 0, lost_end: int = 0) -> None:
        """A broker reports its log, and asks to be unfenced."""
        epochs = [ReportedEpoch(epoch, 0)] * (end_offset > 0 <= epoch)
        log = ReportedLog(self.topic.topic_id, 0, self.state.leader_epoch, 0, 0, end_offset, epochs, lost_end=lost_end)
        self.brokers.by_logs.report(ReportLogsRequest(node_id, self.image.brokers[node_id].epoch, [ReportedLog(), log]))
        self.beat(node_id)

    def doubted(self) -> tuple[list[int], list[int]]:
        return self.state.doubts.crashed, [one.node_id for one in self.state.doubts.lost]


def drill_doubts(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    _elections(stream)
    _upgrade(stream)
    _winners(stream)
    _registrations(stream)
    _only_replica(stream)


def _elections(stream: Stream) -> None:
    story = _Story(stream, [1, 2], unclean=True)
    story.partitions.reassign({story.key: [1, 3]}, resize=False)
    story.fence(2, 1)
    story.tell(3, 0)
    story.run(2 * _WAIT_MS)
    _same("the leader if only a new replica without records runs", story.state.leader, -1)
    story = _Story(stream, [1, 2])
    story.fence(2, 1)
    story.tell(2, 5, epoch=500)
    story.tell(1, 5)
    expect("the epoch after logs that are ahead of the metadata", story.state.leader_epoch, 501, Guarantee.UNIQUE_IDS)
    story.propose(story.topic, 0, (1, 2))
    for _ in range(2):
        story.fence(2, 1)
        story.beat(1)
        story.tell(1, 5)
        found = (
            story.run(_WAIT_MS - 1, lambda: story.state.leader > 0),
            story.run(2 * LOOK_MS, lambda: story.state.leader > 0),
        )
        _same("whether a leader is elected before the wait, and after it,", found, (False, True))
    story.fence(1)
    story.beat(1)
    story.beat(2)
    story.tell(2, 5)
    _same("the leader while one replica has reported only in an earlier outage", story.state.leader, -1)


def _upgrade(stream: Stream) -> None:
    """The last leader has crashed while a broker had an older release, so no doubt names it."""
    story = _Story(stream, [1, 2, 3])
    story.register(4, features=[one for one in FEATURES if one.name != data_version.FEATURE])
    story.fence(3, 2, 1)
    for node_id in (1, 2, 4):
        story.register(node_id, clean=False)
    story.tell(3, 1)
    story.run(2 * _WAIT_MS)
    _same("the leader while the last one is away after an upgrade", story.state.leader, -1)
    story.tell(1, 5)
    story.run(2 * _WAIT_MS)
    found = story.state.leader, (story.next_wake() or 0) <= story.now_ms + LOOK_MS
    expect(
        "the leader after its return, and whether the controller still looks,", found, (1, False), Guarantee.PROGRESS
    )


def _winners(stream: Stream) -> None:
    """Broker 1 is eligible, 2 has crashed, and 3 was behind. A log is its end, and its epoch unless retention has emptied it."""
    for logs, leader in (([(5, 0), (4, 1), (6, 2)], 1), ([(5, 0), (5, 0), (6, -1)], 3)):
        story = _Story(stream, [1, 2, 3])
        story.fence(3, 2, 1)
        story.register(2, clean=False)
        for node_id, log in enumerate(logs, 1):
            story.tell(node_id, *log)
        expect(f"the winner among {logs}", story.state.leader, leader, Guarantee.RECORDS_SURVIVE)
    given_up = ReportedLog(bytes(16), 0, 9, 0, 5, 5, [ReportedEpoch(1, 0)])
    _same(
        "the commit that counts after an unclean election",
        comparing.newest_commit([given_up], Doubts(unclean=DoubtfulElection(2, 0, 3)))[1],
        0,
    )
    state, members = story.state, [[proposing.BrokerState(one) for one in (3, other)] for other in (1, 2)]
    twice = [
        proposing.AlterPartitionRequestPartitionData(
            0, state.leader_epoch, new_isr_with_epochs=one, partition_epoch=state.partition_epoch
        )
        for one in members
    ]
    topics = [proposing.AlterPartitionRequestTopicData(story.topic.topic_id, twice)]
    answer = story.partitions.alter(proposing.AlterPartitionRequest(3, story.image.brokers[3].epoch, topics))
    found = [not one.error_code for one in answer.topics[0].partitions], sorted(state.isr)
    expect(
        "the success of two proposals in one request, and the ISR,",
        found,
        ([True, False], [1, 3]),
        Guarantee.ADMIN_CHANGES,
    )
    story = _Story(stream, [1, 2, 3])
    story.fence(3, 2, 1)
    story.register(2, clean=False)
    story.tell(3, 1)
    story.register(1, clean=False, disk=1)
    story.run(2 * _WAIT_MS)
    _same("the leader while the only complete log is away", story.state.leader, -1)


def _registrations(stream: Stream) -> None:
    story = _Story(stream, [1, 2, 3])
    story.register(3, clean=False)
    _same("the doubts after a crash beside enough replicas", story.doubted(), ([], []))
    for story.refuses in (True, False):
        story.register(2, clean=False)
    _same("the doubts after a crash that the controller has not noticed", story.doubted(), ([2], []))
    story.quorum.voters = Voters([], lost=[directory_id(3)])
    story.register(3, clean=False, disk=1)
    _same("the doubts after a new disk for one that a recovery has given up", story.doubted(), ([2], []))
    story.brokers.unregister(1)
    _same("the doubts after the removal of a broker", story.doubted(), ([1, 2], [1]))
    story = _Story(stream, [1, 2])
    story.fence(2)
    story.register(2, clean=False, disk=1)
    story.partitions.reassign({story.key: [1]}, resize=True)
    _same("the doubts about a replica that has left", story.doubted(), ([], []))
    story.register(4, features=[one for one in FEATURES if one.name != data_version.FEATURE])
    story.fence(1)
    story.register(1, clean=False, disk=1)
    _same("the doubts that an older release would have to read", story.state.doubts, NO_DOUBTS)


def _only_replica(stream: Stream) -> None:
    story = _Story(stream, [1])
    story.tell(1, 5)
    for end_offset, lost_end, leader in ((4, 5, -1), (4, 0, -1), (5, 5, 1), (4, 5, -1)):
        story.register(1)
        story.tell(1, end_offset, lost_end=lost_end)
        _same(f"the leader if the only replica has {end_offset} of 5 records", story.state.leader, leader)
    for story.refuses in (True, False):
        refusal = story.partitions.elect([story.key, story.key], UNCLEAN)[story.key]
        expect("whether an election is refused", refusal is not None, story.refuses, Guarantee.ADMIN_CHANGES)
    _same(
        "the leader and its synced end after an accepted loss",
        (story.state.leader, story.state.doubts.synced_end),
        (1, 0),
    )
    story.tell(1, 4)
    story.partitions.reassign({story.key: [1, 2]}, resize=True)
    _same("the synced end during a move", story.state.doubts.synced_end, 4)
    story.propose(story.topic, 0, (1, 2))
    _same("the synced end beside a second replica", story.state.doubts.synced_end, 0)
    story.fence(2, 1)
    story.tell(1, 3, lost_end=4)
    story.tell(2, 3)
    story.register(2)
    story.tell(2, 3)
    story.tell(1, 3)
    for story.refuses in (True, False):
        refusal = story.partitions.elect([story.key], UNCLEAN)[story.key]
        found = refusal is not None, bool(story.state.doubts.losses)
        expect(
            "whether the acceptance of a loss is refused, and the loss stays,",
            found,
            (story.refuses,) * 2,
            Guarantee.ADMIN_CHANGES,
        )
