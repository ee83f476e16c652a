"""Gives a broker that has returned its share of the partitions that were placed without it (`core/metadata/displaced.py`).

The controller looks each `leader.imbalance.check.interval.seconds`. A broker gets replicas only if it has served since the look before,
so nothing moves to a broker that restarts again and again. No move begins while an operator moves partitions, or while a running
broker catches up. A few partitions move at a time, and their new replicas are throttled (`core/partition/throttles.py`). Before each
round the controller asks the brokers for their free space, and a partition that does not fit waits.

Each move makes the racks of its partition more even, or else the replicas of the brokers, or else their preferred leaders. It never
makes an earlier one of these worse, so the moves come to an end.

The moves respect the decisions of an operator. A partition with a manual assignment never moves. After a reassignment or a cancellation
for one partition, no other partition of its topic begins to move, and no move at all for one interval. A broker from which an operator
has moved a replica gets none of the partitions that existed then. A move to a broker that is cordoned or fails is cancelled, and tried
again later.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from functools import partial
from typing import Final, cast

from tautolog.core.channel import BrokerChannel
from tautolog.core.controller.controller import Controller
from tautolog.core.controller.partitions import Partitions, TopicAndIndex
from tautolog.core.free_space import FreeSpace
from tautolog.core.metadata import disks, displaced
from tautolog.core.metadata.cordons import is_cordoned
from tautolog.core.metadata.image import Image, PartitionImage, Topic
from tautolog.core.runtime.node import Answer, Outcome
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.timers import Timer
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.describe_log_dirs import DescribeLogDirsRequest, DescribeLogDirsResponse

RELOAD_AFTER_EXCEPTION = Part.QUORUM

NEXT_MS: Final = 1000
"""The time between two looks while there is work."""
REORDERS_AT_ONCE: Final = 100
"""The most partitions that get another preferred leader in one look. This copies nothing."""
LOG_DIRS: Final = api_keys.DESCRIBE_LOG_DIRS, (4, 4)
CHANNEL: Final = "log-dirs"


class Spreading:
    """The moves that the active controller makes without a request."""

    def __init__(self, controller: Controller, partitions: Partitions, others: BrokerChannel) -> None:
        self._others = others
        self._answers: dict[int, DescribeLogDirsResponse] | None = None
        """To the requests of the last look, if it has sent any."""
        self._controller = controller
        self._partitions = partitions
        self._timer: Timer | None = None
        self._serving_since_ms: dict[tuple[int, int], int] = {}
        """Since when each broker can take replicas, by its id and its epoch. Only the brokers of the last look are kept."""

    def lead(self) -> None:
        """Start to look."""
        self._serving_since_ms = {}
        self._look_after(NEXT_MS if displaced.has_moves(self._controller.image) else self._interval_ms)

    def step_down(self) -> None:
        """Stop looking, because this node is no longer the controller."""
        self._answers = None
        self._cancel_timer()

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    @property
    def _interval_ms(self) -> int:
        return 1000 * self._controller.config.get_int("leader.imbalance.check.interval.seconds")

    def _look_after(self, delay_ms: int) -> None:
        self._cancel_timer()
        self._timer = self._controller.runtime.after(delay_ms, self._look)

    def _look(self) -> None:
        self._look_after(self._interval_ms)
        steady = self._steady_brokers()
        answers, self._answers = self._answers, None
        if self._follow_moves() or self._start_moves(steady, answers):
            self._look_after(NEXT_MS)

    def _steady_brokers(self) -> list[int]:
        """The brokers that could take replicas for a whole interval, in which no operator has moved a partition."""
        image, now_ms = self._controller.image, self._controller.runtime.now.monotonic_ms
        takers = [(one.node_id, one.epoch) for one in image.brokers.values() if _can_take(image, one.node_id)]
        self._serving_since_ms = {one: self._serving_since_ms.get(one, now_ms) for one in takers}
        begin_ms = now_ms - self._interval_ms
        # A command of an operator moves partitions in batches, and its plan must stay true between them.
        if self._partitions.assigned_ms is not None and self._partitions.assigned_ms > begin_ms:
            return []
        return [node_id for (node_id, _), since_ms in self._serving_since_ms.items() if since_ms <= begin_ms]

    def _follow_moves(self) -> bool:
        """Cancel the moves that must not or cannot end, and forget those that have ended. Return whether any is left."""
        controller = self._controller
        image = controller.image
        enabled = controller.config.get_bool(displaced.ENABLE)
        running = {
            (topic_id, index): image.by_id[topic_id].partitions[index]
            for topic_id, index in displaced.moves(image)
            if topic_id in image.by_id and image.by_id[topic_id].partitions[index].adding
        }
        cancelled: dict[TopicAndIndex, Sequence[int] | None] = {
            (image.by_id[topic_id], index): None
            for (topic_id, index), state in running.items()
            if not enabled or not all(_can_take(image, node_id) for node_id in state.adding)
        }
        if cancelled:
            self._partitions.reassign(cancelled, resize=False, by_operator=False)
        ended = [one for one in displaced.moves(image) if one not in running or not running[one].adding]
        controller.write_in_batches([displaced.move_record(*one, moving=False) for one in ended])
        return displaced.has_moves(image)

    def _ask_for_space(self) -> None:
        """The next look uses the answers. It comes early if all brokers have answered."""
        answers = self._answers = {}
        asked = disks.working(self._controller.image, self._controller.image.brokers)

        def answered(node_id: int, outcome: Outcome) -> None:
            if isinstance(outcome, Answer) and (answer := cast("DescribeLogDirsResponse", outcome.message)).results:
                answers[node_id] = answer
                if self._answers is answers and len(answers) == len(asked):
                    self._look_after(0)

        for node_id in asked:
            body, then = DescribeLogDirsRequest(None), partial(answered, node_id)
            self._others.send(node_id, CHANNEL, *LOG_DIRS, body, then, timeout_ms=NEXT_MS)

    def _start_moves(self, steady: Collection[int], answers: dict[int, DescribeLogDirsResponse] | None) -> bool:
        """Forget the notes that need nothing more, and start the next moves. Return whether there are any."""
        controller = self._controller
        image = controller.image
        enabled = controller.config.get_bool(displaced.ENABLE)
        notes = displaced.notes(image)
        current = [note for note in notes if enabled and note.topic_id in image.by_id]
        # After a time without this feature, a note may be older than a decision of an operator.
        records = [note.without(note.away) for note in notes if not enabled or note.topic_id not in image.by_id]
        plan = _Plan(image, controller.config.get_int(displaced.MAX_MOVES), answers or {})
        may_move = any(node_id in steady for note in current for node_id in note.away) and plan.count()
        if may_move and answers is None:
            self._ask_for_space()
            return True
        for note in current:
            done = [node_id for node_id in note.away if node_id not in image.brokers]
            if may_move:
                done += [node_id for node_id in note.away if node_id in steady and plan.add(note, node_id)]
            if done:
                records.append(note.without(done))
        for node_id, number in plan.too_large.items():
            text = f"broker {node_id} has too little free space for {number} of the partitions that were assigned while it was down"
            controller.runtime.report(
                "warning", f"{text}: they stay where they are; free some space, then run `tautolog cluster balance`"
            )
        if plan.targets:  # the moves change the counts, so a note that needs nothing now may need something later
            records = [displaced.move_record(topic.topic_id, index, moving=True) for topic, index in plan.copying]
        if controller.write_in_batches(records) is not None or not plan.targets:
            return False
        refusals = self._partitions.reassign(plan.targets, resize=False, by_operator=False)
        started = [partition for partition, refusal in refusals.items() if refusal is None]
        for topic, index in started:
            text = f"{topic.name}-{index} was assigned while a broker was down, and is being reassigned to the replicas"
            controller.runtime.report("info", f"{text} {plan.targets[topic, index]}")
        return bool(started)


def _can_take(image: Image, node_id: int) -> bool:
    return bool(disks.working(image, [node_id])) and not is_cordoned(image, node_id)


def _is_whole(state: PartitionImage) -> bool:
    return state.leader >= 0 and len(state.isr) == len(state.replicas)


class _Plan:
    """The next moves. It counts the replicas and the preferred leaders of each broker as they will be after them."""

    def __init__(self, image: Image, most_copies: int, answers: dict[int, DescribeLogDirsResponse]) -> None:
        self._image = image
        self._answered = answers.keys()
        self._space = FreeSpace(answers)
        self.too_large: Counter[int] = Counter()
        """By broker, the partitions that it should get and has no room for."""
        self._most_copies = most_copies
        self._replicas: Counter[int] = Counter()
        self._leaders: Counter[int] = Counter()
        self.targets: dict[TopicAndIndex, list[int]] = {}
        self.copying: list[TopicAndIndex] = []

    def count(self) -> bool:
        """Count the partitions. Return False if the cluster is busy: a partition moves, or a running broker catches up."""
        active = set(disks.working(self._image, self._image.brokers))
        states = [state for topic in self._image.topics.values() for state in topic.partitions]
        for state in states:
            if state.adding or state.removing:
                return False
            if state.leader >= 0 and not _is_whole(state) and active.intersection(state.replicas).difference(state.isr):
                return False
        self._replicas.update(node_id for state in states for node_id in state.replicas)
        self._leaders.update(state.replicas[0] for state in states)
        return True

    def add(self, note: displaced.Displaced, node_id: int) -> bool:
        """Plan the moves of the partitions in `note` to a broker.

        Return whether the broker already has its share of these partitions.
        """
        topic, done = self._image.by_id[note.topic_id], True
        for index in note.indexes:
            state = topic.partitions[index]
            if len(self.copying) >= self._most_copies or len(self.targets) - len(self.copying) >= REORDERS_AT_ONCE:
                return False
            if (topic, index) in self.targets or not _is_whole(state):
                done = False
                continue
            before = state.replicas
            target = self._reordered(before, node_id) if node_id in before else self._replaced(before, node_id)
            if target is not None:
                done = False
                if node_id not in before and not self._copy(topic, index, node_id):
                    continue
                self.targets[topic, index] = target
                self._replicas.subtract(before)
                self._replicas.update(target)
                self._leaders[before[0]] -= 1
                self._leaders[target[0]] += 1
        return done

    def _copy(self, topic: Topic, index: int, node_id: int) -> bool:
        """Plan a copy, unless it does not fit, or a broker has not told the sizes that decide this."""
        if not {node_id, topic.partitions[index].leader} <= self._answered:
            return False
        if not self._space.fits((topic.name, index), node_id):
            self.too_large[node_id] += 1
            return False
        self._space.plan((topic.name, index), node_id)
        self.copying.append((topic, index))
        return True

    def _reordered(self, replicas: list[int], node_id: int) -> list[int] | None:
        if self._leaders[replicas[0]] < self._leaders[node_id] + 2:
            return None
        return [node_id, *(other for other in replicas if other != node_id)]

    def _replaced(self, replicas: list[int], node_id: int) -> list[int] | None:
        brokers = self._image.brokers
        racks = Counter(brokers[other].rack for other in replicas)
        rack = brokers[node_id].rack

        def gain(old: int) -> tuple[int, int]:
            """How much more even the racks and the brokers become, if this replica goes. It is negative for a loss."""
            own = brokers[old].rack
            return 0 if own == rack else racks[own] - racks[rack] - 1, self._replicas[old] - self._replicas[node_id] - 1

        old = max(reversed(replicas), key=gain)  # of equal ones, the preferred leader stays
        if gain(old) <= (0, 0):
            return None
        target = [*(other for other in replicas if other != old), node_id]
        first = min(target, key=self._leaders.__getitem__) if old == replicas[0] else replicas[0]
        return [first, *(other for other in target if other != first)]
