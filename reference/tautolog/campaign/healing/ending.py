"""The last phase of a seed with the focus `healing`. The faults end, no operator helps, and the cluster must account for its records.

Only the replication throttles of the workload are removed (`swarm/obstacles.py`).

* Each batch that the ledger asks for is on some disk.
* It is readable, or set aside, or its partition waits for an operator, or its broker refuses to run.
* The cluster is healthy only if each of them is readable, from each replica that may lead. There is one exception: a file that is lost or
  cut short during a power cut looks like a torn write, and so does corruption beyond the synced end of the last copy. The batches behind it are set aside with only a warning.
* In a healthy cluster, each replica knows the outcomes that its own batches and markers show (`outcomes.py`).
* An offset is not given out twice in silence, unless faults have taken each copy of the first batch and left no evidence of it, or no client can have heard of it.
* After outages alone, each partition has a leader again. The cluster is healthy, too, unless a power cut has taken the records that are set
  aside from another replica, or a broker cannot know that its tail was uncommitted (`swarm/interruptions.py`).
* Before that, a machine may stay away, and the others must find leaders without it (`leaders.py`).
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from typing import Final

from tautolog.campaign.applications import Application
from tautolog.campaign.faults import Nemesis
from tautolog.campaign.healing.faults import OUTAGES
from tautolog.campaign.healing.leaders import Leaders
from tautolog.campaign.healing.ledger import Kept
from tautolog.campaign.healing.outcomes import wrong_outcomes
from tautolog.campaign.healing.workload import Healing
from tautolog.campaign.swarm.health import errors
from tautolog.campaign.swarm.interruptions import Interruptions
from tautolog.campaign.swarm.obstacles import Obstacles
from tautolog.core.controller.by_logs import TIMEOUT
from tautolog.core.log.corruption import aside
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.ports import StorageError
from tautolog.net.monitor import health
from tautolog.net.server.node import Fsync
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog.sim.losses import Cause
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World

_LOOK_MS: Final = 200
_LONGEST_MS: Final = 20_000
_ATTEMPTS: Final = 8
_SETTLED: Final = 9
"""A cluster whose problems stay the same for so many timeouts waits for an operator."""
_WITHOUT_EVIDENCE: Final = Cause.OLDER_COPY | Cause.CHANGED_FILE | Cause.CORRUPTION
"""The faults after which a log can look as if it had never had its last records."""
_BEFORE_A_SYNC: Final = Cause.POWER_CUT | Cause.WIPE | Cause.MISSING_FOLDER
"""The same for records that were acknowledged before a sync, because the evidence is written with the sync."""


class HealingEnding:
    """The last phase of one seed."""

    def __init__(self, participants: Healing, nemesis: Nemesis) -> None:
        self._participants = participants
        self._brokers = participants.brokers
        self._nemesis = nemesis
        self._ledger = participants.ledger
        self._obstacles = Obstacles(participants, cache(self._start_admin))

    def _start_admin(self) -> ClientProcess:
        make = self._participants.client(Admin, Application, request_timeout_ms=3 * self._participants.mix.timeout_ms)
        process = self._participants.world.add_client("last-admin", make)
        process.start()
        return process

    def run(self) -> None:
        """End the faults, and wait until the cluster is healthy or does nothing more. Raises `CheckFailed`."""
        world, timeout_ms = self._participants.world, self._participants.mix.timeout_ms
        self._go_on_without_a_machine()
        self._nemesis.heal()
        world.run_for(3 * timeout_ms)  # new records make the replicas compare their logs
        self._participants.shared.quiet = True
        for client in self._participants.clients:
            client.kill()
        for _ in range(_ATTEMPTS):  # a read can begin a repair
            problems = self._settled()
            broken = next(iter([*self._broken(problems)]), None)
            if broken is None or broken.guarantee is Guarantee.LAST_COPY:
                break
        self._participants.shared.recorder.note("cluster", "health", {"errors": problems})
        if broken is not None:
            raise broken

    def _had_only_outages(self) -> bool:
        return all(fault.kind in OUTAGES for fault in self._nemesis.struck)

    def _go_on_without_a_machine(self) -> None:
        mix, gone = self._participants.mix, self._nemesis.gone
        wait_ms = int(mix.settings[TIMEOUT])
        if len(gone) != 1 or mix.brokers < 3 or wait_ms > _LONGEST_MS or not self._had_only_outages():
            return
        self._nemesis.heal(lasting=True)
        leaders, back = (
            self._participants.observer.rule(Leaders),
            [one for one in self._brokers if one.name not in gone],
        )
        for _ in range((wait_ms + _LONGEST_MS) // _LOOK_MS):
            self._participants.world.run_for(_LOOK_MS)
            if all(one.is_serving for one in back) and not any(leaders.without_leader()):
                return
        stopped = (self._brokers.index(one) + 1 for one in back if not one.is_serving)
        raise next(leaders.without_leader(), None) or CheckFailed(
            next(stopped), "a majority is back, but this broker does not serve", Guarantee.NO_OPERATOR
        )

    def _settled(self) -> list[str]:
        """Run until the problems of the cluster stay the same, and return them."""
        world, timeout_ms = self._participants.world, self._participants.mix.timeout_ms
        problems, since_ms = errors(self._brokers), world.now_ms
        for _ in range(_LONGEST_MS // _LOOK_MS):
            if world.now_ms - since_ms >= (_SETTLED if problems else 1) * timeout_ms:
                break
            self._obstacles.remove([one.node for one in self._brokers if one.is_serving])
            world.run_for(_LOOK_MS)
            if problems != (problems := errors(self._brokers)):
                since_ms = world.now_ms
        return problems

    def _broken(self, problems: list[str]) -> Iterator[CheckFailed]:
        world, owed = self._participants.world, self._ledger.owed()
        existing = self._ledger.on_any_disk(owed)
        for one in owed:
            if one not in existing:
                yield CheckFailed(1, f"the cluster has removed the last copy of {one}", Guarantee.LAST_COPY)
        excused = self._set_aside(owed, only_torn=not problems)
        excused |= self._on_stopped_brokers(owed) if problems else set()
        owed = [one for one in owed if one not in excused]
        for one in owed:
            leader = self._leader(one)
            if not problems:
                for process in self._in_sync(one) or self._brokers[:1]:
                    if not _reads(world, process, one):
                        text = f"the cluster is healthy, but {process.name} cannot serve {one}"
                        yield CheckFailed(self._brokers.index(process) + 1, text, Guarantee.NO_SILENT_LOSS)
            elif not (self._waits(one, leader) or (leader is not None and _reads(world, leader, one))):
                text = f"{one} is neither readable nor set aside, and its partition does not wait"
                yield CheckFailed(1, text, Guarantee.NO_SILENT_LOSS)
        yield from self._silent_reuse(problems)
        for node_id, process in enumerate(() if problems else self._brokers, 1):
            yield from (CheckFailed(node_id, text, Guarantee.READS) for text in wrong_outcomes(process))
        if self._had_only_outages():
            may_doubt = self._has_only_excused_entries()
            if left := [kind for kind in problems if not may_doubt or kind != "records-set-aside"]:
                text = f"there were only outages, but these problems persist: {', '.join(left)}"
                yield CheckFailed(1, text, Guarantee.NO_OPERATOR)

    def _has_only_excused_entries(self) -> bool:
        interruptions = self._participants.observer.rule(Interruptions)
        return all(
            interruptions.excuses(process.disk, entry)
            for process in self._brokers
            if process.node is not None
            for entry in process.node.replicas.aside.entries.values()
            if entry.acknowledged
        )

    def _silent_reuse(self, problems: list[str]) -> Iterator[CheckFailed]:
        always = self._participants.mix.fsync is Fsync.ALWAYS
        hiding = _WITHOUT_EVIDENCE if always else _WITHOUT_EVIDENCE | _BEFORE_A_SYNC
        for batch in () if problems else self._ledger.reused:
            if not self._ledger.was_reported(batch) and not self._ledger.was_taken_everywhere(batch, hiding):
                text = f"another record has reused the offset of {batch}, and no broker has reported it"
                yield CheckFailed(1, text, Guarantee.NO_SILENT_LOSS)

    # where a batch is

    def _leader(self, one: Kept) -> ServerProcess | None:
        """The leader of the newest epoch."""
        leaders = [
            (partition.leader_epoch, number)
            for number, process in enumerate(self._brokers)
            if (partition := _replica(process, one)) is not None and partition.leads
        ]
        return self._brokers[max(leaders)[1]] if leaders else None

    def _in_sync(self, one: Kept) -> list[ServerProcess]:
        leader = self._leader(one)
        partition = leader and _replica(leader, one)
        return [self._brokers[node_id - 1] for node_id in partition.isr] if partition else []

    def _waits(self, one: Kept, leader: ServerProcess | None) -> bool:
        """Whether the partition is offline, takes no write, or has a broker that reports a problem with it."""
        partition = leader and _replica(leader, one)
        if leader is None or not partition or health.why_not_ready(leader.node):
            return True
        if partition.high_watermark < one.end and self._ledger.on(leader.disk, [one]):
            return True  # too few replicas are in sync to commit it again
        return any(
            (one.topic, one.partition) in problem.partitions and problem.kind == "damaged-segment"
            for problem in leader.node.problems.now()
        )

    def _on_stopped_brokers(self, owed: list[Kept]) -> set[Kept]:
        stopped = [one for one in self._brokers if not one.is_serving or health.why_not_ready(one.node)]
        return set().union(*(self._ledger.on(process.disk, owed) for process in stopped))

    def _set_aside(self, owed: list[Kept], *, only_torn: bool) -> set[Kept]:
        found: set[Kept] = set()
        for process in (process for process in self._brokers if process.node is not None):
            with process.disk.without_faults():
                own = {
                    (entry.topic_id, entry.partition, bytes(data[batch.position :][: batch.size]))
                    for entry in process.node.replicas.aside.entries.values()
                    for batch, data in aside.batches(process.disk, entry)
                }
            batches = (batch for batch in owed if (batch.topic_id, batch.partition, batch.data) in own)
            found.update(batch for batch in batches if not only_torn or self._looks_torn(process, batch))
        return found

    def _looks_torn(self, process: ServerProcess, batch: Kept) -> bool:
        """If another replica has kept a batch, corruption on one disk is no reason to be without it."""
        partition = process.node.replicas.get(batch.topic, batch.partition)
        is_sole = partition is not None and len(partition.replicas) == 1
        if self._ledger.looks_torn(process.disk, batch) and (
            is_sole or self._ledger.had_last_copy(process.disk, batch)
        ):
            return True
        return process.disk.losses.took(Cause.CHANGED_FILE, batch.folder, batch.place)


def _replica(process: ServerProcess, one: Kept) -> Partition | None:
    partition: Partition | None = process.node.replicas.get(one.topic, one.partition) if process.is_serving else None
    return partition if partition is not None and partition.topic_id == one.topic_id else None


def _reads(world: World, process: ServerProcess, one: Kept) -> bool:
    """Read a batch as a fetch does. So the broker learns of damage, and may repair it."""
    partition, found = _replica(process, one), []
    if partition is None or process.server is None or one.offset < partition.log_start_offset:
        return False

    def read(_: object) -> None:
        end = partition.high_watermark if partition.leads else partition.log_end_offset
        with suppress(StorageError):
            found.append(bytes(partition.log.reader.read(one.offset, 0, end, at_least_one=True)))

    driver, steps = process.server.driver, []

    def step(_: object) -> None:
        driver.step(read)
        steps.append(True)

    process.loop.call_now(step)
    if not steps:  # other callbacks were waiting
        world.run_for(_LOOK_MS, lambda: bool(steps))
    return found == [one.data]
