"""The phases of a run, and its verdict. The same seed gives the same history and the same bytes on disk."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Collection, Container, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final

import attrs

from tautolog import __version__
from tautolog.campaign import endless_steps, sharing
from tautolog.campaign.allowances import LossAllowances
from tautolog.campaign.applications import SharedState
from tautolog.campaign.blackouts import Blackouts
from tautolog.campaign.digests import digest_of
from tautolog.campaign.faults import Nemesis, draw_blackouts
from tautolog.campaign.garbage import rare_collections
from tautolog.campaign.participants import Participants
from tautolog.campaign.profiles import Profile
from tautolog.campaign.runs.result import Result
from tautolog.campaign.swarm.features import Mix
from tautolog.campaign.swarm.interruptions import Interruptions
from tautolog.campaign.swarm.operators.topics import NO_BROKERS
from tautolog.campaign.swarm.tolerance import Tolerance
from tautolog.campaign.unchecked_offsets import UncheckedOffsets
from tautolog.core.broker import Broker
from tautolog.core.configs.definitions import Resource
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.situations import Situation
from tautolog.history.recorder import Recorder
from tautolog.invariants import Check, steps
from tautolog.invariants.attaching import AttachedChecks, all_checks
from tautolog.invariants.basic import BasicChecks
from tautolog.invariants.choice import Checks
from tautolog.invariants.observer import Observer, Rule
from tautolog.invariants.refinement.lines import files_of
from tautolog.invariants.refinement.remote_storage import RemoteStorageTrace
from tautolog.invariants.refinement.share import ShareTrace
from tautolog.invariants.refinement.stored_records import StoredRecords
from tautolog.invariants.refinement.traces import Traces, documents_of
from tautolog.net.server.node import Fsync
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.faults import Fault
from tautolog.sim.guarantees import OF_MODELS, CheckFailed, guarantee_of
from tautolog.sim.plan import Plan, PlanError
from tautolog.sim.process import NodeFailed, State
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World
from tautolog_checkers import check_history
from tautolog_checkers.guarantees import broken_guarantee
from tautolog_checkers.history.jsonl import read_lines
from tautolog_checkers.history.problems import Problems
from tautolog_modelcheck.conform.trace_file import parse_trace
from tautolog_modelcheck.conform.validate import Validator
from tautolog_spec.models import load

TOPICS: Final = {"orders": 3, "audit": 1}
STOP_MS: Final = 12_000
"""The maximum virtual time for the stop of the brokers."""

RULES: Final = "simulation"
"""The rules of the checkers for a run that does not check linearizability."""

TRANSACTION_RULES: Final = "simulated-transactions"
"""The same for a run whose clients use transactions."""

LINEARIZABLE_RULES: Final = {RULES: "linearizable-simulation", TRANSACTION_RULES: "linearizable-transactions"}
"""The rules that replace these in all other runs."""


@attrs.frozen(kw_only=True)
class RunOptions:
    """What each kind of run can be given."""

    seed: int = 0
    without: Iterable[str] = ()
    """The protections of the brokers that are off."""
    traced: bool = False
    """Whether the result has the traces of model events."""
    make_broker: Callable[..., Any] = Broker
    """Tests can pass a broker with a defect."""
    plan: Sequence[Fault] | None = None
    """The faults, instead of those that the seed draws."""
    clients: Collection[str] | None = None
    """The names of the only clients that run."""
    configs: Mapping[str, str] | None = None
    """These replace configs of the brokers."""
    models: Collection[str] = ()
    """The whole run must conform to these models."""
    checks: Checks | None = None
    """Replaces the usual choice, unless the faults lose records on purpose: only the inner checks know which ones."""
    linearizable: bool = True
    """Without it, the run has the rules of release 0.9, which do not forbid `log-nonlinearizable`."""


class BaseRun(ABC):
    """One run. A kind creates its participants with `_make_broker`, and then calls `_attach`."""

    participants: Participants
    checks: Checks
    mix: Mix | None = None
    _has_blackouts = False

    def __init__(self, world: World, profile: Profile, fsync: Fsync, options: RunOptions) -> None:
        self.world = world
        self.profile = profile
        self.fsync = fsync
        self.seed = options.seed
        self.without = tuple(sorted(options.without))
        self._options = options
        self.reached: set[Situation] = set()
        self.recorder = Recorder(lambda: world.now_ns)
        self.shared = SharedState(self.recorder, dict(sharing.TOPICS if profile.group_protocol == "share" else TOPICS))
        self.nemesis = Nemesis(world, self.recorder, ())
        self.before_faults: Callable[[World], None] = lambda _: None
        """Called at the moment from which faults can see events."""
        without = frozenset(map(Protection, self.without))
        make_broker: Callable[..., Any] = partial(options.make_broker, without=without, reached=self.reached)
        traced, models = options.traced, options.models
        self._share = ShareTrace(lambda: self.world.now_ns, make_broker, sharing.GROUP)
        self._remote = RemoteStorageTrace(self._share.make_broker, self.world.store)
        make_broker = self._remote.make_broker
        self._traces: Traces | None = None
        self._stored: StoredRecords | None = None
        if models or (traced and profile.traceable):
            self._traces = Traces(lambda: self.world.now_ns, make_broker, next(iter(TOPICS)))
            make_broker = self._traces.make_broker
        elif traced:
            self._stored = StoredRecords(make_broker)
            make_broker = self._stored.make_broker
        self._make_broker = make_broker

    def _attach(self, checks: Sequence[Check]) -> None:
        """Connect the participants to the checks and to the history."""
        self._attached = AttachedChecks(self.world, self.participants.brokers, checks)
        self.participants.wanted = self._options.clients
        self.brokers = [broker.name for broker in self.participants.brokers]
        self.world.on_report = self._reported
        self.world.on_end = self.recorder.crashed
        self._draw_character()

    def _attach_inner_checks(self, *rules: Callable[[Observer], Rule], loads_every: int = 1) -> None:
        """Attach the checks that `checks` chooses. With all of them, the observer also has these `rules`."""
        checks: list[Check] = []
        if self.checks is Checks.ALL:
            of_blackouts = self._rules_of_blackouts() if self._has_blackouts else []
            self._observer = steps.observer(self.fsync, self.world, Interruptions, *of_blackouts, *rules)
            checks = all_checks(self.world, self.participants.brokers, self._observer, loads_every=loads_every)
        elif self.checks is Checks.DAMAGE:
            checks = [BasicChecks()]
        self._attach(checks)
        self.participants.on_answer = self._attached.heard

    def _rules_of_blackouts(self) -> list[Callable[[Observer], Rule]]:
        return [
            partial(Blackouts, participants=self.participants, inject=self._inject),
            partial(LossAllowances, shared=self.shared),
            partial(UncheckedOffsets, world=self.world),
        ]

    def _rules(self) -> str:
        """The rules of the checkers. The history names them, so that `tautolog check` gives the same verdict.

        A producer without idempotence that sends each record once cannot break the order of a log, either.
        """
        rules = TRANSACTION_RULES if self._has_transactions() else RULES
        if self._options.linearizable and not self._has_blackouts and not self.profile.retrying:
            return LINEARIZABLE_RULES[rules]
        return rules

    def _inject(self, fault: Fault) -> None:
        self.nemesis.inject(fault)  # the checks are created before the nemesis that has the plan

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

    # what the kinds decide

    @abstractmethod
    def _has_transactions(self) -> bool:
        """Whether some clients use transactions."""

    @abstractmethod
    def _workload(self) -> dict[str, Any]:
        """The entries that a plan needs beside the profile, the brokers, the duration and the clients."""

    @abstractmethod
    def _run_with(self, faults: Sequence[Fault], /) -> None:
        """Let the time of the workload pass."""

    @abstractmethod
    def _end(self) -> list[str]:
        """End the faults, and return the work that has not finished in time."""

    def _about(self) -> dict[str, Any]:
        """The first event of the history."""
        about: dict[str, Any] = {"seed": self.seed, "profile": self.profile.name, "fsync": str(self.fsync)}
        if self.without:
            about["without"] = " ".join(self.without)
        return about

    def _tolerance(self) -> Tolerance | None:
        """What keeps the faults within the guarantees, if they could exceed them."""
        return None

    def _shared_records(self) -> Mapping[int, Container[int]] | None:
        """The offsets of the records in each partition of the share group, if other offsets have markers."""
        return None

    # phases

    @rare_collections()
    @endless_steps.watched()
    def execute(self) -> Result:
        """Run all phases and check the history."""
        self.recorder.note("cluster", "run", self._about())
        self.recorder.note("cluster", "rules", self._rules())
        try:
            self._set_up()
            if len(self.brokers) > 1 or self.checks is Checks.ALL:
                self._attached.keep_looking()
            self._safety_phase()
            self._quiet_phase()
            self._check_records()
            for model in self._options.models:
                self._conform(model)
        except NodeFailed as failure:
            if not isinstance(self.world.processes.get(failure.process), ServerProcess):
                raise
            error = failure.__cause__
            named = {} if (guarantee := guarantee_of(error)) is None else {"guarantee": str(guarantee)}
            self.recorder.note(failure.process, "failed", f"{type(error).__name__}: {error}", **named)
        self.world.freeze()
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
        topics, groups = self.participants.topics(), self.participants.groups()
        asked: dict[int, str] = {}

        def create(now: Instant, topic: str) -> None:
            asked[process.node.create_topic(now, topic, *topics[topic])] = topic

        for topic in topics:
            process.act(create, topic)
        for group, configs in groups.items():
            process.act(process.node.alter_config, group, configs, Resource.GROUP)
        made: list[Any] = []

        def ready() -> bool:
            made.extend(process.node.take())
            return len(made) == len(topics) + len(groups)

        self.world.run_for(60_000, ready)
        if early := [result for result in made if result.error in NO_BROKERS]:
            # A broker can serve before the last one has registered. After that, a refusal is a failure.
            self.world.run_for(60_000, lambda: all(broker.is_serving for broker in self.participants.brokers))
            for result in early:
                made.remove(result)
                process.act(create, asked[result.ticket])
            self.world.run_for(60_000, ready)
        if not ready() or any(result.error for result in made):
            raise NodeFailed(self.brokers[0], RuntimeError(f"the workload's topics could not be created: {made}"))
        process.kill()

    def _safety_phase(self) -> None:
        self.participants.populate()
        if (traces := self._traces) is not None:
            for process in self.participants.senders:
                process.on_step = lambda application: traces.observe_sender(application.client)
            for process in self.participants.members:
                process.on_step = lambda application: traces.observe_member(application.client)
        faults = self._draw_faults() if self._options.plan is None else self._options.plan
        missing = {name for fault in faults for name in fault.target if name[0] != "@"} - self.world.machines.keys()
        if missing:
            raise PlanError(f"has a fault on {min(missing)}, which is not in the run")
        tolerance = self._tolerance()
        self.before_faults(self.world)
        self.nemesis = Nemesis(self.world, self.recorder, faults, tolerance)
        for process in self.participants.clients:
            process.start()
        self._run_with(faults)

    def _draw_faults(self) -> Sequence[Fault]:
        start_ms = self.world.now_ns // 1_000_000
        faults = self.participants.faults(start_ms)
        if not self._has_blackouts:
            return faults
        stream = self.world.choices.stream("faults/blackouts")
        cuts = draw_blackouts(stream, self.brokers, self.profile.seconds, after_ms=start_ms)
        return sorted([*faults, *cuts], key=lambda fault: fault.at_ms)

    def _check_records(self) -> None:
        """Each run checks single records with the models `share` and `remote-storage`."""
        try:
            losses = self._observer.rule(Blackouts).share_loss_ns if self._has_blackouts else {}
            for key, time_ns in losses.items():
                self._share.end_at(key, time_ns)
            self._share.check(self._shared_records())
            self._remote.check()
        except CheckFailed as error:
            raise NodeFailed(self.brokers[error.node_id - 1], error) from error

    def _conform(self, model: str) -> None:
        """Check that the brokers' steps are steps of a model."""
        assert self._traces is not None
        recording = parse_trace(self._traces.files()[model].decode().splitlines())
        found = Validator(load(model), recording.bounds).run(recording)
        if found.verdict == "violated":
            node = next(event.node for event in recording.events if event.line == found.line)
            text = f"model {model}: {found.reason}"
            raise NodeFailed(node, CheckFailed(self.brokers.index(node) + 1, text, OF_MODELS[model]))

    def _quiet_phase(self) -> None:
        began_ns = self.world.now_ns
        waiting = self._end()
        if not waiting:
            if self._has_blackouts and (broken := next(self._observer.rule(Blackouts).broken(self._share), None)):
                raise NodeFailed(self.brokers[0], broken) from broken
            self._attached.finish()
        value = {"converged": not waiting, "waiting": waiting, "after_ms": (self.world.now_ns - began_ns) // 1_000_000}
        self.recorder.note("cluster", "quiet", value)
        self.reached = self.reached.copy()  # without the situations of the stop, which are not rare
        for broker in self.participants.brokers:
            broker.stop()
        self.world.run_for(STOP_MS, lambda: all(broker.state is State.DOWN for broker in self.participants.brokers))

    # verdict

    def disk_digests(self) -> str:
        """The digests of the brokers' disks."""
        return "".join(broker.disk.digest() for broker in self.participants.brokers)

    def _check(self) -> Result:
        history = self.recorder.history()
        verdict = check_history(read_lines(history, Problems(f"seed {self.seed}")))
        digest = digest_of(history, self.disk_digests())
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
            struck=tuple(self.nemesis.struck),
            plan=Plan(
                self.seed,
                self.nemesis.due,
                settings={
                    "fsync": str(self.fsync),
                    "constant": [],
                    **({"linearizable": True} if self._options.linearizable else {}),
                    **({"checks": self.checks.value} if self.checks is Checks.CLIENTS else {}),
                    "tautolog": __version__,
                },
                without=self.without,
                workload={
                    "profile": self.profile.name,
                    "brokers": len(self.brokers),
                    "seconds": self.profile.seconds,
                    "clients": [process.host for process in self.participants.clients],
                    **self._workload(),
                },
                digest=digest,
            )
            .with_guarantee(broken_guarantee(verdict))
            .with_checksums(),
            traces=self._trace_files(),
        )

    def _trace_files(self) -> dict[str, bytes]:
        if self._traces is not None:
            files = self._traces.files()
        elif self._stored is not None:
            files = files_of(documents_of(self._stored))
        else:
            return {}
        return files | files_of({"share": self._share.document(), "remote-storage": self._remote.document()})
