"""Runs the seeds of a simulated test, and turns the first failure into a plan with few faults and simple inputs."""

from __future__ import annotations

import os
import re
import shutil
import tempfile
from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import closing
from functools import cache, partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import attrs

from tautolog.common.importing import without_collections
from tautolog.protocol.codec import compile_all
from tautolog.sim import plan as plans
from tautolog.sim.choices import Seeded
from tautolog.sim.cluster import Cluster
from tautolog.sim.faults import Fault
from tautolog.sim.plan import Plan
from tautolog.sim.shrinking import shrink
from tautolog.sim.tying import TRIES, variations
from tautolog.sim.world import World
from tautolog.testing.fixtures import recording
from tautolog.testing.simulation import measuring
from tautolog.testing.simulation.forks import RunDied, run_all
from tautolog.testing.simulation.imports import ImportLog
from tautolog.testing.simulation.programs import notes_of_crash, prepare
from tautolog.testing.simulation.run import Conditions, Result, Settings, Test, processors_of, run
from tautolog.testing.simulation.runtime.loading import preload
from tautolog.testing.simulation.runtime.unsupported import CannotSimulate, MissingExtra, load_compiled

if TYPE_CHECKING:
    from tautolog.testing.simulation.inputs import Examples

FOLDER: Final = ".tautolog"
NO_FAULTS: Final = (
    "No fault was injected in any seed. Faults begin with the first world.host(NAME).run(...), and world.healed() "
    "waits for them. If the test needs none, or injects its own, write @simulated(faults=())."
)
NO_FAULTS_OF_PLAN: Final = (
    "No run has had a fault of the plan, because the test ends before them, or lacks their hosts. "
    "Run it without --sim-plan."
)


@attrs.define
class Report:
    """The result of a simulated test over all its seeds."""

    failure: str = ""
    """The text for the user. Empty if the test passed."""
    digests: dict[str, str] = attrs.field(factory=dict)
    """The digest of each run, by its seed."""
    skipped: str | None = None
    """The reason, if all runs called `pytest.skip`."""
    faults: int = 0
    """The number of faults in all runs."""
    doubts: list[str] = attrs.field(factory=list)
    """Why the runs that have passed could have missed a bug. Each names its remedy, and makes the verdict unknown."""
    output: str = ""
    """The output of the runs that have passed."""

    def add(self, result: Result, output: str) -> None:
        if output and not result.error:
            self.output += f"Seed {result.seed}:\n{output.rstrip()}\n"
        if not self.digests or result.skipped is None:
            self.skipped = result.skipped
        self.digests[str(result.seed)] = result.digest
        self.faults += len(result.faults)
        self.doubts += [text for text in result.doubts if text not in self.doubts]


def cores() -> int:
    """How many runs fit on this machine at the same time. pytest-xdist already uses all cores."""
    if "PYTEST_XDIST_WORKER" in os.environ:
        return 1
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1  # macOS lacks it


class Explorer:
    """Explores one test. `place` is its node id, and `root` the folder of the project.

    `say` shows a failure before it is shrunk, which can take minutes.
    """

    def __init__(
        self,
        test: Test,
        settings: Settings,
        place: str,
        root: Path,
        imports: ImportLog | None = None,
        say: Callable[[str], None] = print,
    ) -> None:
        self._settings = settings
        self._place = place
        self._root = root
        self._say = say
        self._finished: list[Result] = []  # the runs since the last fork
        self._examples = _examples_of(settings)
        with without_collections():
            load_compiled()
            recording.prepare()
            load_broker()
        self._test = prepare(test, imports or ImportLog())

    def explore(self) -> Report:
        """Run all seeds up to the first that fails."""
        report, settings = Report(), self._settings
        seeds = settings.seeds if isinstance(settings.seeds, range) else range(settings.seeds)
        wanted = (Conditions(seed, None, self._examples.of_seed(seed) if self._examples else {}) for seed in seeds)
        if failed := self._first_failure(wanted, report):
            report.failure = self._failed(*failed)
        elif settings.faults and settings.fault_seconds and not report.faults:
            report.doubts.append(NO_FAULTS)
        return report

    def replay(self, plan: Plan, tries: int = TRIES) -> Report:
        """Run one plan. If it passes in another run than the saved one, look for its failure in `tries` variations.

        A plan of version 0.4 has no number of processors, so it gets the number that its seed chooses.
        """
        self._settings = attrs.evolve(
            self._settings, processors=plan.settings.get("processors", self._settings.processors)
        )
        report = Report()
        saved, wanted = sorted(_conditions_of(plan).inputs or ()), sorted(self._settings.inputs)
        if saved != wanted:
            report.failure = f"The plan has the inputs {saved}, but the test has {wanted}. Run it without --sim-plan."
        elif failed := self._first_failure([_conditions_of(plan)], report):
            report.failure = _failed_again(plan, *failed)
        elif report.digests[str(plan.seed)] != plan.digest and report.skipped is None:
            self._try_again(plan, tries, report)
        return report

    def _try_again(self, plan: Plan, tries: int, report: Report) -> None:
        """Almost any change of the code shifts the timing, so the faults may only have missed the bug."""
        differs = "The replay passes, but differs from the saved run"
        varied = map(_conditions_of, islice(variations(plan), tries))
        if failed := self._first_failure(varied, report):
            report.failure = f"{differs}. It fails with another seed or slightly moved faults.\n{self._failed(*failed)}"
        elif plan.faults and not report.faults:
            report.doubts.append(NO_FAULTS_OF_PLAN)
        else:
            report.output += f"{differs}. The failure was not reproduced in {tries} tries.\n"

    def _first_failure(self, wanted: Iterable[Conditions], report: Report) -> tuple[Result, str] | None:
        """Add runs to the report until one fails, and return its result and its output."""
        with closing(self.runs(wanted)) as runs:
            for result, output in runs:
                report.add(result, output)
                if result.error:
                    return result, output
        return None

    def _warm_up(self) -> None:
        """Load what the finished runs have needed, so that the next forks need not. The last run has no next fork."""
        while self._finished:
            result = self._finished.pop(0)
            compile_all(result.codecs)
            preload(result.files)

    def runs(
        self, wanted: Iterable[Conditions | tuple[int, Sequence[Fault] | None]], *, drawn: bool = False
    ) -> Generator[tuple[Result, str], None, None]:
        """Make a run under each of these conditions. Yield each result and output, in the same order."""
        started: list[tuple[Conditions, Path]] = []

        def job(conditions: Conditions, place: Path) -> Any:
            result = run(self._test, self._settings, conditions, place, drawn=drawn)
            measuring.save()
            return attrs.asdict(result)

        def jobs() -> Iterable[Callable[[], Any]]:
            for conditions in wanted:
                self._warm_up()
                started.append((Conditions(*conditions), Path(tempfile.mkdtemp(prefix="tautolog-seed-"))))
                yield partial(job, *started[-1])

        try:
            with closing(run_all(jobs(), cores())) as results:  # type: ignore[type-var]  # it is a generator
                for answer, output in results:
                    conditions, place = started.pop(0)
                    shutil.rmtree(place, ignore_errors=True)
                    result = attrs.evolve(Result(**answer), inputs=conditions.inputs or {})
                    self._finished.append(result)
                    yield result, output
        except RunDied as death:
            conditions, place = started[0]
            lines = [
                "The process of the run ended early:",
                str(death),
                *(f"Note: {note}" for note in notes_of_crash(place)),
            ]
            yield Result(conditions.seed, "", 0, [], "died", "\n".join(lines), inputs=conditions.inputs or {}), ""
        finally:
            for _, place in started:
                shutil.rmtree(place, ignore_errors=True)

    # failures

    def _failed(self, first: Result, output: str) -> str:
        """Save the plan, shrink it, and describe the failure."""
        if first.error.startswith(MissingExtra.__name__):
            return first.text
        faults = tuple(Fault(**{**fault, "target": tuple(fault["target"])}) for fault in first.faults)
        settings = {"processors": processors_of(self._settings, first.seed)}
        plan = _with_inputs(Plan(first.seed, faults, settings, workload={"test": self._place}), first.inputs)
        path = self._save(plan)
        again = f"Run it again:  pytest --sim-plan {path}"
        last = (first, output)
        if first.error != "died":
            if faults or first.inputs:
                self._say(f"seed {first.seed} has failed, and is being shrunk.\n{first.text}\n{again}")
            plan, last = self._shrunk(plan, last)
            self._save(attrs.evolve(plan, digest=last[0].digest))
        shrunk = f", shrunk from {len(faults)} faults to {len(plan.faults)}" if len(plan.faults) < len(faults) else ""
        return (
            f"Seed {first.seed} fails{shrunk}.\n\n{_causes(plan)}\n\n{_details(*last)}\n\n"
            f"{self._draw(plan, path.with_suffix('.html'), first.error)}{again}"
        )

    def _shrunk(self, plan: Plan, failure: tuple[Result, str]) -> tuple[Plan, tuple[Result, str]]:
        """Return a smaller plan with the same error, and the result and the output of its run.

        Faults go first, because they would no longer fit the timing of other inputs. Simpler inputs may need fewer.
        """
        first = failure[0]
        failures = {plan.text(): failure}

        def first_failing(plans: Sequence[Plan]) -> int | None:
            with closing(self.runs(map(_conditions_of, plans))) as runs:
                for number, (result, output) in enumerate(runs):
                    if result.error == first.error:
                        failures[plans[number].text()] = result, output
                        return number
            return None

        plan = shrink(plan, first_failing)
        if self._examples is not None:
            inputs = self._examples.shrink(
                plan.seed, first.inputs, lambda tried: first_failing([_with_inputs(plan, tried)]) is not None
            )
            if _with_inputs(plan, inputs).text() != plan.text():
                plan = shrink(_with_inputs(plan, inputs), first_failing)
        if failures[plan.text()] is failure and self._settings.faults:
            first_failing([plan])  # a run that draws its faults has another digest than one that repeats them
        return plan, failures[plan.text()]

    def _draw(self, plan: Plan, path: Path, error: str) -> str:
        """Write the picture of a failure, and return the line that names it. A run that died or was refused has none."""
        if error.startswith(("died", CannotSimulate.__name__)):
            return ""
        [(result, _)] = self.runs([_conditions_of(plan)], drawn=True)
        if result.error != error:
            return "Picture:       none, because the run ended differently when it was repeated for the picture\n"
        path.write_text(result.picture, encoding="utf-8")
        return f"Picture:       {path}\n"

    def _save(self, plan: Plan) -> Path:
        folder = self._root / FOLDER
        if not folder.exists():
            folder.mkdir(exist_ok=True)  # another process of pytest-xdist may be faster
            (folder / ".gitignore").write_text("*\n", encoding="utf-8")
        name = re.sub(r"\W+", "-", self._place.rpartition("::")[2]).strip("-")
        path = folder / f"{name}-{plan.seed}.json"
        path.write_text(plan.text(), encoding="utf-8")
        return Path(os.path.relpath(path))


def _examples_of(settings: Settings) -> Examples | None:
    if not settings.inputs:
        return None
    from tautolog.testing.simulation.inputs import Examples  # noqa: PLC0415  # other tests need no Hypothesis

    return Examples(settings.inputs)


def _conditions_of(plan: Plan) -> Conditions:
    return Conditions(plan.seed, plan.faults, plan.workload.get("inputs", {}))


def _with_inputs(plan: Plan, inputs: dict[str, Any]) -> Plan:
    return attrs.evolve(plan, workload={**plan.workload, "inputs": inputs}) if inputs else plan


@cache
def load_broker() -> None:
    """Start a broker once. This loads its modules, so that the forked processes have them."""
    with World(Seeded(0)) as world:
        Cluster(world, 1).start()
        world.run_for(1000)


def read_plan(path: str) -> Plan:
    """The plan in a file of the command line."""
    return plans.read(Path(path))


def _failed_again(plan: Plan, result: Result, output: str) -> str:
    if result.error.startswith(MissingExtra.__name__):
        return result.text
    same = "The replay matches the saved run"
    if not plan.digest:
        same = "It was not shrunk"
    elif result.digest != plan.digest:
        same = "The replay differs from the saved run, because code, settings or versions have changed"
    return f"The plan fails again. {same}.\n\n{_causes(plan)}\n\n{_details(result, output)}"


def _causes(plan: Plan) -> str:
    """The inputs and the faults as tables."""
    lines = []
    if inputs := _conditions_of(plan).inputs:
        lines += ["Inputs:", *(f"  {name} = {value!r}" for name, value in inputs.items())]
    if plan.faults:
        lines += ["Faults:", *(f"  {fault}" for fault in plan.faults)]
    else:
        lines.append("It fails without any fault.")
    return "\n".join(lines)


def _details(result: Result, output: str) -> str:
    parts = [result.text]
    if output.strip():
        parts.append(f"Output:\n{output.rstrip()}")
    if result.log:
        parts.append("Log:\n" + "\n".join(result.log))
    return "\n\n".join(parts)
