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
from tautolog.campaign.participants import Participants
from tautolog.campaign.profiles import Profile
from tautolog.campaign.runs.result import Result
from tautolog.campaign.swarm.features import Mix
from tautolog.campaign.swarm.interruptions import Interruptions
from tautolog.campaign.swarm.operators.topics import NO_BROKERS
from tautolog.campaign.swarm.tolerance import Tolerance
from tautolog.campaign.unchecked_offsets import UncheckedOffsets
from tautolog.common.garbage import rare_collections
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
from tautolog.invariants.model_reports import ModelReport, first_rejection
from tautolog.invariants.models import ModelCheck, failure_of
from tautolog.invariants.observer import Observer, Rule
from tautolog.invariants.refinement.cluster import MODELS
from tautolog.invariants.refinement.lines import files_of
from tautolog.invariants.refinement.remote_storage import RemoteStorageTrace
from tautolog.invariants.refinement.share import ShareTrace
from tautolog.invariants.refinement.stored_records import StoredRecords
from tautolog.invariants.refinement.traces import documents_of
from tautolog.net.server.node import Fsync
from tautolog.sim.blame import SimulatorError
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.faults import Fault
from tautolog.sim.guarantees import CheckFailed, guarantee_of
from tautolog.sim.plan import Plan, PlanError
from tautolog.sim.process import NodeFailed, State
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World
from tautolog_checkers import Outcome, Verdict, check_history
from tautolog_checkers.guarantees import broken_guarantee
from tautolog_checkers.history.jsonl import read_lines
from tautolog_checkers.history.problems import Problems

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
    """The whole run must conform to these models. If one cannot follow all of it, the verdict is unknown."""
    check_models: Collection[str] | None = None
    """These models check all that they can follow, instead of those that the kind of run has by default."""
    checks: Checks | None = None
    """Replaces the usual choice, unless the faults lose records on purpose: only the inner checks know which ones."""
    linearizable: bool = True
    """Whether the rules forbid `log-nonlinearizable`. They do not for a plan that 0.9 or older has stored."""


class BaseRun(ABC):
    """One run. A kind creates its participants with `_make_broker`, and then attaches its checks."""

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
        self._make_broker = partial(options.make_broker, without=without, reached=self.reached)
        self._share = ShareTrace(lambda: world.now_ns, sharing.GROUP)
        self._remote = RemoteStorageTrace(world.store)
        self._stored = StoredRecords() if options.traced and not profile.traceable else None
        self._reports: dict[str, ModelReport] = {}

    def _attach(self, checks: Sequence[Check], usual_models: Collection[str] = ()) -> None:
        """Connect the participants to the checks and to the history."""
        options = self._options
        self._checked_models = usual_models if options.check_models is None else options.check_models
        traced = MODELS if options.traced and self.profile.traceable else ()
        self._models = ModelCheck(lambda: self.world.now_ns, [*options.models, *self._checked_models], traced)
        of_models = [self._share, self._remote, self._models, *filter(None, [self._stored])]
        self._attached = AttachedChecks(self.world, self.participants.brokers, [*of_models, *checks])
        self.participants.wanted = self._options.clients
        self.brokers = [broker.name for broker in self.participants.brokers]
        self.world.on_report = self._reported
        self.world.on_end = self.recorder.crashed
        self._draw_character()

    def _attach_inner_checks(
        self, *rules: Callable[[Observer], Rule], loads_every: int = 1, usual_models: Collection[str] = ()
    ) -> None:
        """Attach the checks that `checks` chooses. With all of them, the observer also has these `rules`."""
        checks: list[Check] = []
        if self.checks is Checks.ALL:
            of_blackouts = self._rules_of_blackouts() if self._has_blackouts else []
            self._observer = steps.observer(self.fsync, self.world, Interruptions, *of_blackouts, *rules)
            checks = all_checks(self.world, self.participants.brokers, self._observer, loads_every=loads_every)
        elif self.checks is Checks.DAMAGE:
            checks = [BasicChecks()]
        self._attach(checks, usual_models)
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
            self._check_named_models()
        except NodeFailed as failure:
            if not isinstance(self.world.processes.get(failure.process), ServerProcess):
                raise
            self._note_failure(failure)
        self.world.freeze()
        return self._result(self._verdict())

    def _note_failure(self, failure: NodeFailed) -> None:
        error = failure.__cause__
        named = {} if (guarantee := guarantee_of(error)) is None else {"guarantee": str(guarantee)}
        self.recorder.note(failure.process, "failed", f"{type(error).__name__}: {error}", **named)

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
        if self._models.needs_clients:
            for process in (*self.participants.senders, *self.participants.members):
                process.on_step = lambda application: self._models.observe_client(application.client)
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
            reports = {"share": self._share.check(self._shared_records()), "remote-storage": self._remote.check()}
        except CheckFailed as error:
            raise NodeFailed(self.brokers[error.node_id - 1], error) from error
        self._reports |= {model: report for model, report in reports.items() if report.checked or report.unchecked}

    def _check_named_models(self) -> None:
        """A plan that names a model asks for its finding, so that comes before those of the checkers."""
        if self._options.models:
            self._reports = self._models.reports() | self._reports
            if rejection := first_rejection(self._reports[model] for model in self._options.models):
                raise failure_of(rejection)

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

    def _check_history(self) -> Verdict:
        return check_history(read_lines(self.recorder.history(), Problems(f"seed {self.seed}")))

    def _verdict(self) -> Verdict:
        """The other models decide only if nothing else is found, because other findings say what clients have lost."""
        self.recorder.close()
        verdict = self._check_history()
        try:
            if not self._reports.keys() >= set(self._models.models):
                self._reports = self._models.reports() | self._reports
        except SimulatorError as bug:
            if verdict.outcome is not Outcome.VIOLATED:  # after a broken guarantee, a translator may get any input
                raise
            self._reports |= dict.fromkeys(self._models.models, ModelReport(ended=str(bug)))
        if verdict.outcome is Outcome.VIOLATED:
            return verdict
        if rejection := first_rejection(self._reports.values()):
            self._note_failure(failure_of(rejection))
            return self._check_history()
        named = {model: self._reports[model] for model in self._options.models}
        reasons = [
            f"the trace of {model} ends early: {report.ended}" for model, report in named.items() if report.ended
        ]
        reasons += [f"the model {model} has checked no step" for model, report in named.items() if not report.checked]
        if reasons and verdict.outcome is Outcome.HOLDS:
            return attrs.evolve(verdict, outcome=Outcome.UNKNOWN, reason="; ".join(reasons))
        return verdict

    def _result(self, verdict: Verdict) -> Result:
        history = self.recorder.history()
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
                    **({"check_models": list(self._checked_models)} if self._checked_models else {}),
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
            models=self._reports,
        )

    def _trace_files(self) -> dict[str, bytes]:
        if not self._options.traced and not self._options.models:
            return {}
        files = self._models.files() if self._stored is None else files_of(documents_of(self._stored))
        files |= files_of({"share": self._share.document(), "remote-storage": self._remote.document()})
        return files | self._models.rejected_files()
