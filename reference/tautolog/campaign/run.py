"""Runs one seed and checks its history. The same seed gives the same history and the same bytes on disk.

A run has three phases. First, the topics are created without faults. Then the workload runs with the faults of the plan. At last
all faults end, no new records are sent, and the clients must finish within a limit of virtual time: each send has a result, each
group has processed and committed everything, a final reader reads all records again, and all replicas are in sync. Then the checkers read
the history.
"""

from __future__ import annotations

import gc
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from hashlib import sha256
from typing import Any, Final

import attrs

from tautolog import __version__
from tautolog.campaign import sharing
from tautolog.campaign.applications import FinalReader, MemberApplication, SharedState
from tautolog.campaign.faults import Nemesis, draw_plan
from tautolog.campaign.invariants import Invariants
from tautolog.campaign.old_names import OldResult
from tautolog.campaign.profiles import Profile
from tautolog.campaign.step_invariants import with_checked_steps
from tautolog.campaign.transactional import COPIED, CopyingApplication
from tautolog.campaign.workload import Participants
from tautolog.core.broker import Broker
from tautolog.core.configs.definitions import Resource
from tautolog.core.protections import Protection
from tautolog.core.situations import Situation
from tautolog.history.recorder import Recorder
from tautolog.net.node import Fsync
from tautolog.refinement.share import ShareTrace
from tautolog.refinement.traces import Traces
from tautolog.sim.choices import Choices, Seeded
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.faults import Fault
from tautolog.sim.guarantees import OF_MODELS
from tautolog.sim.plan import Plan, PlanError
from tautolog.sim.process import NodeFailed, State
from tautolog.sim.scheduler import MILLISECOND
from tautolog.sim.steps import BrokenInvariant, guarantee_of
from tautolog.sim.world import World
from tautolog_checkers import Outcome, Verdict, check_history
from tautolog_checkers.history.jsonl import read_lines
from tautolog_checkers.history.problems import Problems
from tautolog_modelcheck.conform.trace_file import parse_trace
from tautolog_modelcheck.conform.validate import Validator
from tautolog_spec.models import load

TOPICS: Final = {"orders": 3, "audit": 1}
FINISH_MS: Final = 180_000
"""The maximum virtual time of the last phase."""
STOP_MS: Final = 12_000
"""The maximum virtual time for the stop of the brokers."""

_TRACEBACK: Final = b"Traceback (most recent call last)"
"""The report of a broker's bug. It has the paths of this installation, so it is not a part of the digest."""
CHECK_MS: Final = 100
"""The virtual time between two checks of the invariants of a cluster."""

RULES: Final = "simulation"
"""The rules of the checkers for a run. The history names them, so that `tautolog check` gives the same verdict."""

TRANSACTION_RULES: Final = "simulated-transactions"
"""The same for clients with transactions."""


@attrs.frozen
class Result(OldResult):
    """The result of one run. `digest` covers the history and the brokers' disks."""

    seed: int
    profile: str
    fsync: str
    digest: str
    history: bytes
    events: int
    virtual_ms: int
    steps: int
    faults: dict[str, int]
    reached: tuple[str, ...]
    """The rare situations of this run."""
    verdict: Verdict
    plan: Plan
    """The plan that runs this again."""
    traces: dict[str, bytes] = attrs.field(factory=dict)
    """The name of each model, and the trace of its events. Empty if the run was not traced."""

    @property
    def outcome(self) -> Outcome:
        """Holds, unknown or violated."""
        return self.verdict.outcome


@contextmanager
def _rare_collections() -> Iterator[None]:
    """Let Python look for garbage less often. Almost all objects in reference cycles live until the end of the run."""
    thresholds = gc.get_threshold()
    gc.set_threshold(200_000)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


class Run:
    """One run. `without` switches protections of the brokers off. `traced` writes traces of model events.

    By default, the faults and the clients come from `choices`. `plan` gives other faults, and `clients` the names of the only clients
    that run. `configs` replace configs of the brokers, and the traces must conform to `models`. Tests can pass another
    `make_broker` for a broker with a defect.
    """

    def __init__(
        self,
        choices: Choices,
        profile: Profile,
        fsync: Fsync,
        *,
        seed: int = 0,
        without: Iterable[str] = (),
        traced: bool = False,
        make_broker: Callable[..., Any] = Broker,
        plan: Sequence[Fault] | None = None,
        clients: Collection[str] | None = None,
        configs: Mapping[str, str] | None = None,
        models: Collection[str] = (),
        members: Mapping[str, Mapping[str, Any]] | None = None,
    ) -> None:
        self.seed = seed
        self.profile = profile
        self.fsync = fsync
        self.without = tuple(sorted(without))
        self.reached: set[Situation] = set()
        make_broker = with_checked_steps(
            partial(make_broker, without=frozenset(map(Protection, self.without)), reached=self.reached)
        )
        self.world = World(choices)
        self.recorder = Recorder(lambda: self.world.now_ns)
        self.shared = SharedState(self.recorder, dict(sharing.TOPICS if profile.group_protocol == "share" else TOPICS))
        self._share = ShareTrace(lambda: self.world.now_ns, make_broker)
        make_broker = self._share.make_broker
        self._traces = Traces(lambda: self.world.now_ns, make_broker, next(iter(TOPICS))) if traced or models else None
        if self._traces is not None:
            make_broker = self._traces.make_broker
        self.participants = Participants(self.world, self.shared, profile, fsync, make_broker, configs, members)
        self.brokers = [broker.name for broker in self.participants.brokers]
        self.world.on_report = self._reported
        self.world.on_end = self.recorder.crashed
        self._plan = plan
        self._clients = clients
        self._models = models
        self._invariants = Invariants()
        self.nemesis = Nemesis(self.world, self.recorder, ())
        self._draw_character()

    def _reported(self, process: str, level: str, text: str) -> None:
        self.recorder.note(process, "report", {"level": level, "text": text})

    def _draw_character(self) -> None:
        """Choose the latency between the machines, and the speed of the brokers' disks."""
        stream = self.world.choices.stream("character")
        latency_ns = stream.pick([50_000, 150_000, 1_000_000, 8_000_000])
        jitter_ns = stream.pick([20_000, 500_000, 4_000_000])

        def adjust(link: Any) -> None:
            link.latency_ns, link.jitter_ns = latency_ns, jitter_ns

        self.world.network.prepare(adjust)
        for broker in self.participants.brokers:
            broker.machine.sync_ns = stream.pick([200_000, 2_000_000, 10_000_000])

    # phases

    @_rare_collections()
    def execute(self) -> Result:
        """Run all phases and check the history."""
        about = {"seed": self.seed, "profile": self.profile.name, "fsync": str(self.fsync)}
        if self.without:
            about["without"] = " ".join(self.without)
        self.recorder.note("cluster", "run", about)
        self.recorder.note("cluster", "rules", TRANSACTION_RULES if self.profile.transactions else RULES)
        try:
            self._set_up()
            if len(self.brokers) > 1:
                self._check_invariants()
            self._safety_phase()
            self._quiet_phase()
            self._check_shared_records()
            for model in self._models:
                self._conform(model)
        except NodeFailed as failure:
            if failure.process not in self.brokers:
                raise
            error = failure.__cause__
            named = {} if (guarantee := guarantee_of(error)) is None else {"guarantee": str(guarantee)}
            self.recorder.note(failure.process, "failed", f"{type(error).__name__}: {error}", **named)
        self.recorder.close()
        return self._check()

    def _set_up(self) -> None:
        """Create the topics without faults."""
        for broker in self.participants.brokers:
            broker.start()

        def make(process: ClientProcess) -> Admin:
            return Admin(
                self.world.choices.stream(process.host), bootstrap=self.participants.bootstrap, client_id=process.host
            )

        process = self.world.add_client("setup", make)
        process.start()
        configs = self.participants.topic_configs()
        for topic, partitions in self.shared.topics.items():
            process.act(lambda now, t=topic, n=partitions: process.node.create_topic(now, t, n, configs))
        shares = self.profile.group_protocol == "share"
        if shares:
            of_group = sharing.group_configs(self.world.choices.stream("workload"))
            process.act(lambda now: process.node.alter_config(now, sharing.GROUP, of_group, Resource.GROUP))
        made: list[Any] = []

        def ready() -> bool:
            made.extend(process.node.take())
            return len(made) == len(self.shared.topics) + shares

        if not self.world.run_for(60_000, ready) or any(result.error for result in made):
            raise NodeFailed(self.brokers[0], RuntimeError(f"the workload's topics were not made: {made}"))
        process.kill()

    def _safety_phase(self) -> None:
        self.participants.populate(self._clients)
        if (traces := self._traces) is not None:
            for process in self.participants.senders:
                process.on_step = lambda application: traces.observe_sender(application.client)
            for process in self.participants.members:
                process.on_step = lambda application: traces.observe_member(application.client)
        start_ms = self.world.now_ns // 1_000_000
        if self._plan is None:
            stream = self.world.choices.stream("faults")
            clients = [one.host for one in self.participants.clients if one.host.startswith(self.profile.victims)]
            self._plan = draw_plan(stream, self.profile, self.fsync, self.brokers, clients, after_ms=start_ms)
        missing = {name for fault in self._plan for name in fault.target} - self.world.machines.keys()
        if missing:
            raise PlanError(f"has a fault of {min(missing)}, which is not in the run")
        self.nemesis = Nemesis(self.world, self.recorder, self._plan)
        for process in self.participants.clients:
            process.start()
        last_ms = max((fault.at_ms + fault.for_ms for fault in self._plan), default=0)
        self.world.run_for(max(self.profile.seconds * 1000, last_ms - start_ms + 1))

    def _check_invariants(self, _: object = None) -> None:
        """Check the cluster now, and again and again until the end of the run."""
        try:
            running = [broker for broker in self.participants.brokers if broker.node is not None]
            self._invariants.check((broker.node, broker.disk) for broker in running)
        except BrokenInvariant as error:
            raise NodeFailed(self.brokers[error.node_id - 1], error) from error
        self.world.scheduler.after(CHECK_MS * MILLISECOND, self._check_invariants)

    def _check_shared_records(self) -> None:
        try:
            self._share.check()
        except BrokenInvariant as error:
            raise NodeFailed(self.brokers[error.node_id - 1], error) from error

    def _conform(self, model: str) -> None:
        """Check that the brokers' steps are steps of a model."""
        assert self._traces is not None
        recording = parse_trace(self._traces.files()[model].decode().splitlines())
        found = Validator(load(model), recording.bounds).run(recording)
        if found.verdict == "violated":
            node = next(event.node for event in recording.events if event.line == found.line)
            text = f"model {model}: {found.reason}"
            raise NodeFailed(node, BrokenInvariant(self.brokers.index(node) + 1, text, OF_MODELS[model]))

    def _quiet_phase(self) -> None:
        self.nemesis.heal()
        self.shared.quiet = True
        began_ns = self.world.now_ns
        rested = self._wait(self._senders_rest) and self._wait(self._brokers_behind) and self._wait(self._copiers_rest)
        reader = self.participants.final_reader()
        reader.start()
        application: FinalReader = reader.node
        rested = self._wait(lambda: [] if application.done else ["the last read"]) and rested
        rested = self._wait(self._groups_rest) and rested
        waiting = (
            [] if rested else self._senders_rest() + self._brokers_behind() + self._copiers_rest() + self._groups_rest()
        )
        if rested and not self._wait(self._replicas_behind):
            waiting += self._replicas_behind()
        if not application.done:
            waiting.append("the last read")
        if not self.nemesis.plan:
            waiting += self._timed_out()
        value = {"converged": not waiting, "waiting": waiting, "after_ms": (self.world.now_ns - began_ns) // 1_000_000}
        self.recorder.note("cluster", "quiet", value)
        self.reached = self.reached.copy()  # without the situations of the stop, which are not rare
        for broker in self.participants.brokers:
            broker.stop()
        self.world.run_for(STOP_MS, lambda: all(broker.state is State.DOWN for broker in self.participants.brokers))

    def _wait(self, waiting: Callable[[], list[str]]) -> bool:
        """Run until `waiting()` returns an empty list, at most for `FINISH_MS`. It is called every 100 ms."""
        for _ in range(FINISH_MS // 100):
            if not waiting():
                return True
            self.world.run_for(100)
        return not waiting()

    def _brokers_behind(self) -> list[str]:
        """The brokers without the latest metadata. One that still takes itself for a leader would end the last read too early."""
        known = {
            process.name: -1 if process.node is None else process.node.metadata.end_offset
            for process in self.participants.brokers
        }
        latest = max(known.values())
        return [f"{name}: metadata up to {end} of {latest}" for name, end in known.items() if end < latest]

    def _replicas_behind(self) -> list[str]:
        """The replicas that are not in sync again, and the brokers that still run after a failed sync."""
        waiting = []
        for process in self.participants.brokers:
            if process.node is None or process.disk.lost_a_sync:
                waiting.append(f"{process.name} has not started again")
                continue
            waiting += [
                f"{process.name}: {topic}-{index} is not in sync"
                for topic, index in process.node.replicas.partitions
                if process.node.node_id not in process.node.image.partition(topic, index).isr
            ]
        return waiting

    def _senders_rest(self) -> list[str]:
        """The producers with sends that have no result, or that may still arrive on an old connection."""
        waiting = []
        for process in self.participants.senders:
            connections = [one for name in self.brokers for one in self.world.network.between(process.host, name)]
            if process.node is not None and process.node.open:
                waiting.append(f"{process.host} has sends open")
            elif any(one.forward.under_way and not one.forward.dead for one in connections):
                waiting.append(f"{process.host} has requests under way")
        return waiting

    def _copiers_rest(self) -> list[str]:
        """The partitions with records that are not copied yet."""
        copiers = [
            process.node for process in self.participants.members if isinstance(process.node, CopyingApplication)
        ]
        brokers = [process.node for process in self.participants.brokers if process.node is not None]
        waiting = []
        for partition in self.shared.partitions() if copiers else ():
            end = max(
                replica.high_watermark for broker in brokers if (replica := broker.replicas.get(*partition)) is not None
            )
            at = [
                copier.client.positions[partition].next_offset
                for copier in copiers
                if partition in copier.client.positions
            ]
            if partition[0] == COPIED and max(at, default=-1) < end:
                waiting.append(f"{partition[0]}-{partition[1]}: not copied up to {end}")
        return waiting + ["a copying transaction is open" for copier in copiers if copier.copies]

    def _timed_out(self) -> list[str]:
        """Return the clients that got no answer in time. In a run without faults, this is a bug of the broker."""
        clients = [(process.name, process.node.client) for process in self.participants.clients]
        return [f"{name}: {client.timed_out} requests timed out" for name, client in clients if client.timed_out]

    def _groups_rest(self) -> list[str]:
        """The groups that have not finished. A group has finished if all partitions are read to their ends and committed."""
        waiting: list[str] = []
        if self.participants.share_members:
            waiting += sharing.unfinished([one.node for one in self.participants.brokers if one.node], self.shared)
        groups: dict[str, list[MemberApplication]] = {}
        for process in self.participants.members:
            groups.setdefault(process.node.group, []).append(process.node)
        for group, members in groups.items():
            for partition in [partition for partition in self.shared.partitions() if partition[0] in members[0].topics]:
                holders = [member for member in members if partition in member.client.positions]
                name = f"{group} at {partition[0]}-{partition[1]}"
                if len(holders) != 1:
                    waiting.append(f"{name}: held by {len(holders)} members")
                    continue
                at, end = holders[0].client.positions[partition].next_offset, self.shared.ends.get(partition, -1)
                if at < end:  # it may be larger: a send that had timed out can arrive after the final read has begun
                    waiting.append(f"{name}: at {at} of {end}")
                elif at and self.shared.committed.get((group, partition)) != at:
                    waiting.append(f"{name}: at {at}, {self.shared.committed.get((group, partition))} committed")
        return waiting

    # verdict

    def _check(self) -> Result:
        history = self.recorder.history()
        verdict = check_history(read_lines(history, Problems(f"seed {self.seed}")))
        disks = "".join(broker.disk.digest() for broker in self.participants.brokers)
        lines = (line for line in history.splitlines(keepends=True) if _TRACEBACK not in line)
        digest = sha256(b"".join(lines) + disks.encode()).hexdigest()[:32]
        return Result(
            seed=self.seed,
            profile=self.profile.name,
            fsync=str(self.fsync),
            digest=digest,
            history=history,
            events=self.recorder.events,
            virtual_ms=self.world.now_ns // 1_000_000,
            steps=self.world.scheduler.executed,
            faults=dict(sorted(Counter(fault.kind for fault in self.nemesis.struck).items())),
            reached=tuple(sorted(self.reached)),
            verdict=verdict,
            plan=Plan(
                self.seed,
                self.nemesis.struck,
                settings={"fsync": str(self.fsync), "constant": [], "tautolog": __version__},
                without=self.without,
                workload={
                    "profile": self.profile.name,
                    "brokers": len(self.brokers),
                    "seconds": self.profile.seconds,
                    "clients": [process.host for process in self.participants.clients],
                },
                digest=digest,
            ).with_checksums(),
            traces={} if self._traces is None else self._traces.files(share=self._share.document()),
        )


class RunFailed(Exception):  # noqa: N818  # it is a bug, not an error of the caller
    """A run failed without a verdict, because of a bug in the simulator or its clients. The text has the seed."""


def run_seed(
    seed: int, profile: Profile, fsync: Fsync = Fsync.ALWAYS, without: Iterable[str] = (), *, traced: bool = False
) -> Result:
    """Run one seed of a profile."""
    policy = fsync if profile.fsync is None else Fsync(profile.fsync)
    try:
        return Run(Seeded(seed), profile, policy, seed=seed, without=without, traced=traced).execute()
    except Exception as error:
        raise RunFailed(f"seed {seed}, profile {profile.name}, fsync {policy}: {error}") from error
