"""Prepares assigned partitions before their first message is read. `Opener.open` lists the steps.

The worker first waits for the last owner, if the handlers of that one still run (`owned.py`). If the guarantee needs a
lease, the worker takes it. Then no other worker can finish messages, and this one reads what the commit, the store and
the log say (`survey.py`, `validation.py`). `resume.py` decides from that where the partition continues.

The store learns the decision first, and then the worker replaces any commit that it would not have made itself. After a
crash between the two, the next owner comes to the same decision.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import time
from collections.abc import Callable, Collection, Coroutine, Mapping, Sequence
from typing import Any, NamedTuple

import attrs
from aiokafka import TopicPartition

from tautolog.client.protocol import EARLIEST, LATEST
from tautolog.client.worker_commits import is_of_worker
from tautolog.worker.connections.cluster import Topic
from tautolog.worker.connections.epochs import OffsetAndEpoch
from tautolog.worker.errors import WorkerError
from tautolog.worker.group import questions, replaced_topics, resume
from tautolog.worker.group.clients import Clients
from tautolog.worker.group.first_offsets import FirstOffsets
from tautolog.worker.group.questions import Question
from tautolog.worker.group.resume import Decision, Situation
from tautolog.worker.group.survey import Survey, Surveyor, partitions_of
from tautolog.worker.group.validation import validate, validate_stored
from tautolog.worker.group.work import Work
from tautolog.worker.message import Message
from tautolog.worker.options import Options
from tautolog.worker.partition.assigned import Assigned
from tautolog.worker.partition.leases import handover_of
from tautolog.worker.partition.past import Past
from tautolog.worker.store import Known, LeaseLost, Partition, Progress
from tautolog.worker.store.base import of_own_ids
from tautolog.worker.store.facts import (
    EarlierTopic,
    LastSave,
    PartitionFact,
    load_facts,
    name_of_fact,
    name_of_last_save,
)
from tautolog.worker.store.passes import NO_PASSES, Passes, load_passes

log = logging.getLogger("tautolog.worker")

Decisions = dict[TopicPartition, Decision]


class Opened(NamedTuple):
    """A partition that can be read, the id of its topic, and its state in the store."""

    partition: Assigned
    uuid: bytes
    known: Known


class Opener:
    """Opens partitions for one worker. `begin` starts a routine, and `stop` ends the worker with an error.

    Attributes:
        leased: The partitions whose lease another worker held at the last `open`.
        postponed: The partitions that waited at the last `open` for their leader, or for the reset of another one.
        first_offsets: Applies `auto_offset_reset`.

    """

    def __init__(
        self,
        options: Options,
        clients: Clients,
        work: Work,
        begin: Callable[[Coroutine[Any, Any, None]], object],
        stop: Callable[[WorkerError], None],
    ) -> None:
        self.leased: set[TopicPartition] = set()
        self.postponed: set[TopicPartition] = set()
        self.first_offsets = FirstOffsets(options.group, clients.delays.subscriptions, clients.cluster, work.store)
        self._group = options.group
        self._guarantee = options.guarantee
        self._subscriptions = clients.delays.subscriptions
        self._cluster = clients.cluster
        self._admin = clients.admin
        self._member = clients.member
        self._store = work.store
        self._leases = work.leases
        self._transactions = work.transactions
        self._standstills = work.standstills
        self._begin = begin
        self._stop = stop
        self._surveyor = Surveyor(options, clients, work.store)
        self._truncations: dict[tuple[TopicPartition, Partition], OffsetAndEpoch] = {}
        self._unopened: dict[TopicPartition, Partition] = {}

    async def refresh(self) -> None:
        """Get metadata from the coordinator of the group."""
        await self._cluster.refresh(await self._admin.find_coordinator(self._group))

    def note_truncation(self, partition: Assigned, offset: int) -> None:
        """The reader has found that the messages from this offset on are new. This also applies to progress without an epoch."""
        self._truncations[partition.topic_partition, partition.log] = OffsetAndEpoch(offset, partition.read_to.epoch)

    def keep_truncations(self, assigned: Collection[TopicPartition]) -> None:
        """Forget the truncations of all other partitions, because their next owners process the new messages."""
        self._truncations = {key: end for key, end in self._truncations.items() if key[0] in assigned}

    async def look_before_joining(self) -> None:
        """Raise what `open` would for any partition. A worker that joins at each restart would block `group reset`.

        Raises `NeedsOperatorError` or `KafkaError`.
        """
        topics = dict(self._cluster.topics)
        names = [name for name in partitions_of(topics) if name.topic in self._subscriptions]
        has_ids = any(subscription.id for subscription in self._subscriptions.values())
        commits = await self._surveyor.read_commits(names, topics)
        has_once = any(usage.once for usage in self._surveyor.usages.values())
        if not (self._guarantee.in_store or self._surveyor.may_hold_once or has_ids or has_once):
            return
        survey = await self._surveyor.read(names, topics, commits)
        unanswered = self._decide(survey)[1] or await self._kept_due_records(survey)
        if unanswered:  # unless a running worker has replaced the commit meanwhile
            latest = await self._admin.committed(self._group, list(unanswered))
            self._raise_for(
                {name: asked for name, asked in unanswered.items() if latest.get(name) == commits.get(name)}
            )

    async def open(self, partitions: Collection[TopicPartition]) -> list[Opened]:
        """Open the partitions whose leases are free and whose position is known, and return them.

        Raises `WorkerError` or `KafkaError`.
        """
        await self.refresh()
        topics = dict(self._cluster.topics)
        names, held = await self._take(partitions, topics)
        if not names:
            return []
        pauses = self._standstills.count()
        survey = await self._surveyor.read(names, topics, await self._surveyor.read_commits(names, topics))
        decisions, unanswered = self._decide(survey)
        self._raise_for(unanswered)
        decisions = await self._validated(survey, decisions)
        self.postponed = {name for name in names if name not in decisions}
        decisions = await self._with_first_offsets(survey, decisions)
        if self._standstills.count() != pauses:  # the group may have been reset since the survey
            return []
        try:
            await self._save(survey, decisions, held)
        except LeaseLost:
            return []
        await self._replace_commits(survey, decisions)
        self.postponed |= self._waiting_for_resets(survey, decisions)
        ready = {name: decision for name, decision in decisions.items() if name not in self.postponed}
        return await self._begin_work(survey, ready, held, pauses)

    async def release_unopened(self) -> None:
        """Give back the leases and the producers of partitions whose `open` has failed, or was cancelled."""
        if self._transactions:
            await self._transactions.close(list(self._unopened))
        await self._leases.hand_back(list(map(str, self._unopened.values())))
        self._unopened.clear()

    async def moved_meanwhile(self, partitions: Collection[Assigned]) -> list[Assigned]:
        """Of the partitions that were open during a rebalance, return those with the commit of another worker, or of an operator.

        A worker that was not in the group for a while gets no other sign of that. Another worker replaces the commit of an operator,
        perhaps by one that equals this worker's. So the store counts these openings, too. Raises `KafkaError`.
        """
        before = {partition: partition.commit.offset for partition in partitions}
        commits = await self._admin.committed(self._group, [partition.topic_partition for partition in partitions])
        facts = await load_facts(self._store, [partition.log for partition in partitions])

        moved = []
        for partition in partitions:
            commit = commits.get(partition.topic_partition)
            is_restarted = facts.get(partition.log, PartitionFact()).restarts > partition.past.restarts
            if is_restarted or (commit and not partition.commit.format.has_made(commit.metadata)):
                partition.past.is_void = True
            # A commit of this worker may have got no response.
            is_own = commit is not None and before[partition] <= commit.offset <= partition.offsets.committable
            if partition.past.is_void or not is_own:
                moved.append(partition)
        return moved

    async def _take(
        self, partitions: Collection[TopicPartition], topics: Mapping[str, Topic]
    ) -> tuple[list[TopicPartition], dict[str, int]]:
        """Shut the last owners out. Return the partitions for which that has succeeded, and their leases."""
        logs = {name: Partition(topics[name.topic].id, name.partition) for name in partitions if name.topic in topics}
        logs = await self._handed_over(logs)
        self._unopened |= logs
        if logs and self._transactions:
            await self._transactions.open(list(logs))
        if not (logs and self._guarantee.leases):
            return list(logs), {}
        held = await self._leases.take(list(map(str, logs.values())), force=self._guarantee.takes_leases_over)
        refused = {name for name, partition in logs.items() if str(partition) not in held}
        self.leased = refused if self._guarantee.excludes_by_lease else self.leased | refused
        return [name for name in logs if name not in self.leased], held

    async def _handed_over(self, logs: dict[TopicPartition, Partition]) -> dict[TopicPartition, Partition]:
        """Leave out the partitions on which the handlers of another worker still run."""
        if logs and self._guarantee.excludes_by_lease:
            return logs  # `leased` stays until the store has responded, or a report in between would restart the wait
        free = await self._leases.free(list(map(handover_of, logs.values()))) if logs else ()
        self.leased = {name for name, partition in logs.items() if handover_of(partition) not in free}
        return {name: partition for name, partition in logs.items() if name not in self.leased}

    def _decide(self, survey: Survey) -> tuple[Decisions, dict[TopicPartition, Question]]:
        decisions, unanswered = {}, {}
        for name, situation in survey.situations.items():
            lineage = survey.lineages.get(self._subscriptions[name.topic].topic)
            result: Decision | Question
            if lineage is None or not lineage.is_asked:
                result = resume.decide(situation)
            elif name.topic in survey.lineages:
                result = _ask_about_replaced_topic(situation)
            else:  # a due partition waits for the answer, because it does not know yet which ids count
                continue
            if isinstance(result, Question):
                unanswered[name] = result
            else:
                decisions[name] = result
        return decisions, unanswered

    def _raise_for(self, unanswered: Mapping[TopicPartition, Question]) -> None:
        if unanswered:
            raise self._error_of(unanswered)

    def _error_of(self, unanswered: Mapping[TopicPartition, Question]) -> WorkerError:
        return questions.error_of(
            self._group, unanswered, has_sent=any(use.sent for use in self._surveyor.usages.values())
        )

    async def _kept_due_records(self, survey: Survey) -> dict[TopicPartition, Question]:
        """A due topic keeps the records that have run. They must not run again in a group that skips their source."""
        if not (self._guarantee.in_store or self._surveyor.may_hold_once):
            return {}
        has_run, skips = set(), set()
        for name, commit in survey.commits.items():
            source = self._subscriptions[name.topic].topic
            if is_of_worker(commit.metadata):
                has_run.add(source)
            elif commit.offset:
                skips.add(source)
        is_latest = self._cluster.settings["auto_offset_reset"] == "latest"
        unknown = []
        for name, situation in survey.situations.items():
            source = self._subscriptions[name.topic].topic
            is_new = name.topic != source and situation.commit is None and not situation.known.has_progress
            if is_new and source not in has_run and (is_latest or source in skips):
                unknown.append(name)
        starts = await self._cluster.offsets(unknown, EARLIEST)
        ends = await self._cluster.offsets(list(starts), LATEST)
        return {name: questions.kept_due_records() for name, end in ends.items() if end > starts[name]}

    async def _validated(self, survey: Survey, decisions: Decisions) -> Decisions:
        """Apply truncations of the log. A partition whose leader does not respond is left out."""
        situations = {name: survey.situations[name] for name in decisions}
        commits = {name: situation.commit for name, situation in situations.items() if situation.commit}
        of_commits = {
            name: self._surveyor.format(survey.topics[name.topic]).position(commits[name]) for name in commits
        }
        of_store = {name: OffsetAndEpoch(its.known.end, its.known.epoch) for name, its in situations.items()}
        committed = {name: commit.offset for name, commit in commits.items()}
        in_kafka, in_store = await asyncio.gather(
            validate(self._cluster, self._truncated(survey.logs, of_commits)),
            validate_stored(self._cluster, self._truncated(survey.logs, of_store), committed),
        )
        return {
            name: resume.within_valid_log(situations[name], decision, in_kafka.get(name), in_store[name])
            for name, decision in decisions.items()
            if name in in_store and (name in in_kafka or name not in commits)
        }

    def _truncated(
        self, logs: Mapping[TopicPartition, Partition], positions: dict[TopicPartition, OffsetAndEpoch]
    ) -> dict[TopicPartition, OffsetAndEpoch]:
        """Apply the truncations that the reader has found, except to progress from a later epoch."""
        for name, position in positions.items():
            end = self._truncations.get((name, logs[name]))
            if end and not 0 <= end.epoch < position.epoch:
                positions[name] = position._replace(offset=min(position.offset, end.offset))
        return positions

    async def _with_first_offsets(self, survey: Survey, decisions: Decisions) -> Decisions:
        """Give each decision an offset. It is committed, or the next start would look for the end of the log again."""
        undecided = [name for name, decision in decisions.items() if decision.offset is None]
        offsets = await self.first_offsets.of(undecided, survey.outdated)
        return {
            name: attrs.evolve(decision, offset=offsets.get(name, decision.offset))
            for name, decision in decisions.items()
            if decision.offset is not None or name in offsets
        }

    async def _save(self, survey: Survey, decisions: Decisions, held: Mapping[str, int]) -> None:
        """Tell the store of all decisions in one save. Raises `LeaseLost`."""
        for lineage in survey.lineages.values():
            await replaced_topics.record(self._store, lineage)
        progress = Progress()
        for name, decision in decisions.items():
            self._log(survey, name, decision)
            self._add_changes(progress, survey.logs[name], survey.situations[name], decision)
        if progress != Progress():
            await self._store.save(progress, held)
        for name, decision in decisions.items():
            partition, known = survey.logs[name], survey.situations[name].known
            survey.facts[partition] = decision.fact
            if known.inline and not decision.replaces:
                with contextlib.suppress(LeaseLost):  # the next owner does the same
                    await self._store.save(known.moving(partition), _lease_of(partition, held))

    def _log(self, survey: Survey, name: TopicPartition, decision: Decision) -> None:
        for warning in decision.warnings:
            log.warning("%s", warning)
        if decision.truncated is not None and (name, survey.logs[name]) not in self._truncations:  # the reader warns
            log.warning(
                "%s has lost the records from offset %d on, which this group had read, "
                "for example in a power cut or a restore: new messages reuse their offsets, and the worker continues at %s",
                *(survey.situations[name].label, decision.truncated, decision.offset),
            )

    def _add_changes(self, progress: Progress, partition: Partition, situation: Situation, decision: Decision) -> None:
        """The offsets before the start are saved before their commit, or a crash would make them look lost."""
        start, known = decision.offset, decision.known
        assert start is not None
        needs_start = (resume.first_unfinished(known) or 0) < start
        if decision.replaces:
            kept = attrs.evolve(known, finished=list(known.finished), attempts=dict(known.attempts))
            kept.add(Progress(finished={partition: [range(start)]}), partition)
            if not kept.finished or kept.finished[0].start:
                kept.attempts.setdefault(0, 0)  # `resume.py` says why
            progress.replace(partition, kept)
        elif needs_start:
            progress.finished[partition] = [range(start)]
            progress.epochs[partition] = known.epoch
        elif resume.first_unfinished(known) is None and (self._guarantee.in_store or self._surveyor.may_hold_once):
            progress.attempts[partition] = {0: 0}
        if decision.fact != situation.fact:
            progress.facts[name_of_fact(partition)] = decision.fact.stored()
        if situation.fact is None and situation.known.has_progress and situation.has_user_ids:  # of 0.14
            progress.facts[name_of_last_save(partition)] = json.dumps(LastSave(int(time.time() * 1000), once=False))
        if situation.places_ids:
            progress.forgotten |= forgotten_ids(partition, decision)

    async def _replace_commits(self, survey: Survey, decisions: Decisions) -> None:
        commits = {}
        for name, decision in decisions.items():
            assert decision.offset is not None
            commit_format = self._surveyor.format(survey.topics[name.topic], survey.store, decision.fact)
            old = survey.commits.get(name)
            if old is None or old.offset != decision.offset or not commit_format.has_made(old.metadata):
                usage = self._surveyor.usages[self._subscriptions[name.topic].topic]
                commits[name] = commit_format.commit(decision.offset, decision.known.epoch, usage)
        if commits:
            await self._member.commit(commits)

    def _waiting_for_resets(self, survey: Survey, decisions: Decisions) -> set[TopicPartition]:
        """No partition of a topic, or of its due topic, runs before the owners of all have applied a reset.

        Otherwise a message could run and save its id, which the reset then forgets.
        """
        if self._guarantee.in_kafka:  # there an id belongs to one offset, so a reset repeats it anyway
            return set()
        topics = {name.topic for name in survey.pending_resets() if name not in decisions}
        return {name for name in decisions if self._subscriptions[name.topic].topic in topics}

    async def _begin_work(
        self, survey: Survey, decisions: Decisions, held: Mapping[str, int], pauses: int
    ) -> list[Opened]:
        sources = sorted({self._subscriptions[name.topic].topic for name in decisions} & survey.topics.keys())
        passes = await load_passes(self._store, [survey.topics[name].id for name in sources], survey.facts, time.time())
        with_letters = await self._with_letters(survey, decisions)
        opened = []
        for name, decision in decisions.items():
            assert decision.offset is not None
            key, topic = survey.logs[name], survey.topics[name.topic]
            past = self._past(survey, name, decision, passes)
            if name in with_letters:
                past.old_end = survey.situations[name].log.stop
            partition = Assigned(
                *(name, key, self._subscriptions[name.topic], decision.offset, decision.known, _lease_of(key, held)),
                self._surveyor.format(topic, survey.store, decision.fact),
                decision.known.epoch,
                past=past,
            )
            past.was_reset = self._standstills.watch(partition, pauses)
            partition.flags.count_standstills = self._standstills.count
            self._truncations.pop((name, key), None)
            del self._unopened[name]
            opened.append(Opened(partition, topic.uuid, decision.known))
        return opened

    async def _with_letters(self, survey: Survey, decisions: Decisions) -> set[TopicPartition]:
        """With "inbox": the partitions with a backlog, of which a record may have a dead letter.

        That happens after a reset or a restore. The record and the redriven copy of its letter must exclude each other.
        """
        sources = {
            name: self._subscriptions[name.topic].topic
            for name, decision in decisions.items()
            if self._guarantee.in_store
            and survey.situations[name].places_ids
            and (decision.offset or 0) < survey.situations[name].log.stop
        }
        used = [topic for topic in sorted({*sources.values()}) if await self._surveyor.may_have_letters(topic)]
        return {name for name, topic in sources.items() if topic in used}

    def _past(self, survey: Survey, name: TopicPartition, decision: Decision, passes: Mapping[str, Passes]) -> Past:
        source = self._subscriptions[name.topic].topic
        past = Past(
            usage=self._surveyor.usages[source],
            is_exact=self._guarantee.in_store,
            may_hold_once=self._surveyor.may_hold_once,
            has_user_ids=survey.situations[name].has_user_ids,
            restarts=decision.fact.restarts,
        )
        if lineage := survey.lineages.get(source):
            topic_id = survey.topics[source].id
            if not self._guarantee.in_kafka:
                past.passes = passes.get(topic_id, NO_PASSES)
            past.earlier_topics = lineage.counting
            if lineage.counting and name.topic != source:  # a restored store may not know the topic of a due record
                past.earlier_topics += (EarlierTopic(topic_id),)
            if lineage.unsure_until_ms is not None and name.topic == source:
                past.admits = self._admitting(name, topic_id, lineage.unsure_until_ms)
        return past

    def _admitting(self, name: TopicPartition, topic_id: str, until_ms: int) -> Callable[[Sequence[Message]], bool]:
        async def ask() -> None:
            await replaced_topics.note_question(self._store, topic_id)
            self._stop(self._error_of({name: questions.replaced_topic()}))

        def admits(messages: Sequence[Message]) -> bool:
            if replaced_topics.may_be_handled(messages, until_ms):
                self._begin(ask())
                return False
            return True

        return admits


def _ask_about_replaced_topic(situation: Situation) -> Question:
    first, commit = resume.first_unfinished(situation.known), situation.commit
    if commit and resume.goes_back(situation) and not situation.is_reset and (first or 0) < commit.offset:
        return questions.replaced_topic(first or "earliest")
    return questions.replaced_topic()


def forgotten_ids(partition: Partition, decision: Decision) -> dict[str, int]:
    """A reset forgets all automatic ids. A truncation forgets only those that an offset has given to its record."""
    forgotten = {}
    if decision.again is not None:
        forgotten = dict.fromkeys((str(partition), of_own_ids(partition)), decision.again)
    if decision.truncated is not None:
        own = of_own_ids(partition)
        forgotten[own] = min(decision.truncated, forgotten.get(own, decision.truncated))
    return forgotten


def _lease_of(partition: Partition, held: Mapping[str, int]) -> dict[str, int]:
    name = str(partition)
    return {name: held[name]} if name in held else {}
