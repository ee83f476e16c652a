"""Runs the fixed tests, search, comparison and replay of `test-broker`, with their progress, signals and files."""

from __future__ import annotations

import shlex
import signal
import time
import warnings
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import BrokenExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final

import attrs

from tautolog.campaign import executor
from tautolog.campaign.dask_cluster import ClusterError
from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.evidence import runs
from tautolog.cli.printing import count
from tautolog.cli.testing.broker import compared
from tautolog.cli.testing.broker.known_file import KnownFile
from tautolog.cli.testing.broker.pages import Pages
from tautolog.cli.testing.broker.results import FILES, Ending, Results
from tautolog.sim import plan as plans
from tautolog.testing.conformance.compare import report as reports
from tautolog.testing.conformance.compare.comparison import BrokerComparison
from tautolog.testing.conformance.compare.findings import Harm, harm_of
from tautolog.testing.conformance.compare.replaying import DifferenceReplay
from tautolog.testing.conformance.compare.search import Search
from tautolog.testing.conformance.compare.sides.sockets import SocketBrokers
from tautolog.testing.conformance.fixed.definition import FixedTest
from tautolog.testing.conformance.report.examples import Example, Failure, PlannedExample, failure_of, run_example
from tautolog.testing.conformance.report.fixed_tests import failed_handshake, run_tests
from tautolog.testing.conformance.report.known import KnownDifference
from tautolog.testing.conformance.report.options import in_options
from tautolog.testing.conformance.report.repeating import Repeating
from tautolog.testing.conformance.report.rows import Totals
from tautolog.testing.conformance.report.suspects import Suspects
from tautolog.testing.conformance.report.trial import Stopped, Target, TrialCluster
from tautolog.testing.stateful.brokers.real.shell import NODE_ID, ShellLine
from tautolog.testing.stateful.brokers.targets import ExternalKafka, SimulatedKafka
from tautolog.testing.stateful.brokers.unusable import DeadBrokerError, HandshakeError, UnusableKafkaError
from tautolog.testing.stateful.findings import replay
from tautolog.testing.stateful.findings.failures import Findings
from tautolog.testing.stateful.model.late_requests import FLAW_NAME
from tautolog_files import UnreadableError, read_text

_REFRESH_SECONDS: Final = 0.5
_ESSENTIAL_APIS: Final = frozenset(["CreateTopics", "Produce", "Fetch"])
_STAGES: Final = {"excerpt": "the calls around the held request", "saved": "the saved run", "shrunk": "the shrunk run"}


class Run:
    """One run of the command. `command` is the beginning of a line that tests the same Kafka."""

    def __init__(self, target: Target, out: Path, command: str, *, as_json: bool) -> None:
        self._target, self._out, self._command, self._as_json = target, out, command, as_json
        self._ending = Ending()
        self._began = self._shown = time.monotonic()
        self._state = "connecting"
        self._saved: dict[str, tuple[dict[str, Path], str]] = {}
        self._last: Example | None = None
        self._search: Search | None = None
        self._compared: compared.Compared | None = None
        self._show: Callable[[str], None] = lambda _: None

    # what both kinds of runs share

    @contextmanager
    def _supervised(self) -> Iterator[None]:
        """Show the progress of the block. A signal or an unusable broker ends it, and `_ending` tells which."""
        with ExitStack() as stack:
            for number in (signal.SIGINT, signal.SIGTERM):
                stack.callback(signal.signal, number, signal.signal(number, self._interrupt))
            stack.enter_context(warnings.catch_warnings())
            warnings.showwarning = lambda message, *_: printing.above_status(f"tautolog: {message}")
            self._show = stack.enter_context(printing.status())
            try:
                yield
            except (Stopped, KeyboardInterrupt):
                self._ending.is_interrupted = True
            except BrokenExecutor:
                self._ending.problem = "a worker process was killed, perhaps because it needed too much memory"
            except UnusableKafkaError as error:
                self._ending.problem = in_options(str(error))
                self._ending.has_dead_broker |= isinstance(error, DeadBrokerError)
                for steps in getattr(error, "__notes__", ()):  # they may have crashed the broker
                    printing.above_status(steps)
        if self._ending.problem is not None:
            printing.problem(self._ending.problem)

    def _interrupt(self, *_: object) -> None:
        """An exception at an arbitrary place could leave a broker stopped. So only a second signal raises one there."""
        if self._ending.is_interrupted or isinstance(self._target, SimulatedKafka):
            for shell in self._shell_lines().values():
                shell.kill()  # otherwise it could pause a broker after its resumption, and the exit would wait for it
            raise KeyboardInterrupt
        self._ending.is_interrupted = True

    def _shell_lines(self) -> dict[str, ShellLine]:
        functions = {name: getattr(self._target, name, None) for name in ("stop", "start", "pause", "resume")}
        return {name: function for name, function in functions.items() if isinstance(function, ShellLine)}

    def _on_turn(self) -> None:
        if self._ending.is_interrupted:
            if self._state:
                self._state = ""
                printing.above_status("interrupted: ending the faults and deleting the topics")
            raise Stopped
        if time.monotonic() >= self._shown + _REFRESH_SECONDS:
            self._shown = time.monotonic()
            self._show(f"{self._shown - self._began:.0f} s: {self._state}")

    def _introduce(self) -> None:
        """Say what the test will do, and check that it can."""
        runs.make_folder(self._out)
        if not isinstance(target := self._target, ExternalKafka):
            printing.above_status(
                "testing Tautolog's own brokers in the simulator; give HOST:PORT to test another Kafka"
            )
            return
        printing.above_status(
            f"testing {target.bootstrap}. Use a disposable cluster: the test touches only its own names, which begin with "
            f"{target.prefix}, but it sends late requests, which can leave a transaction hanging"
        )
        self._check_brokers(target)

    def _check_brokers(self, target: ExternalKafka) -> None:
        trial = TrialCluster(target, 0, None)
        trial.abandon()
        for name, shell in self._shell_lines().items():
            if trial.brokers[1:] and NODE_ID not in shell.line:
                raise Usage(f"--{name} needs {NODE_ID} for the node id, because there are {len(trial.brokers)} brokers")

    def _save(self, name: str, failure: Failure, test: str | None = None) -> tuple[dict[str, Path], str]:
        """Return the path of each kind of file, and the line that repeats the failure."""
        paths = {FILES[suffix]: self._out / f"{name}.{suffix}" for suffix in FILES if suffix in failure.files}
        words = ["--test", test] if test else [*self._shell_options(), "--replay", str(paths["steps"])]
        repeat = f"{self._command} {shlex.join(words)}"
        report = in_options(f"{failure.head}\nrepeat: {repeat}\n\n{failure.files['txt'].decode()}")
        for suffix, content in {**failure.files, "txt": report.encode()}.items():
            runs.write(paths[FILES[suffix]], content)
        return paths, repeat

    def _shell_options(self) -> list[str]:
        lines = self._shell_lines().items()
        return [word for name, shell in lines for word in (f"--{name}", shell.without_secrets(shell.line))]

    # the fixed tests and the search

    def search(
        self,
        tests: Sequence[FixedTest],
        seconds: float,
        seed: int,
        known: KnownFile,
        pages: Pages,
        *,
        jobs: int,
        dask: str | None,
        compares: bool = False,
        examples: int | None = None,
    ) -> int:
        """Run the fixed tests, and then examples for this time. Print the rows, and return the exit code.

        A comparison ends after this number of `examples`, if there is one.
        """
        totals = Totals(known.failures, known.expected, is_real=isinstance(self._target, ExternalKafka))
        with self._supervised():
            try:
                self._introduce()
            except HandshakeError as error:
                self._go_on_after(error, totals)
                tests = [test for test in tests if test.name != totals.tests[0].name]
            is_alive = self._run_tests(tests, totals)
            if is_alive and compares:
                self._compare(seconds, examples, seed, known.differences, totals)
            elif is_alive and seconds:
                try:
                    self._run_examples(seconds, seed, totals, jobs, dask)
                except ClusterError as error:
                    raise Usage(f"--executor dask://{dask}: {error}") from error
        if self._search is not None:
            self._compared = compared.Compared(self._search, self._out, self._command, known.differences)
        try:
            updates = self._update(known, totals) if known.is_updated else None
        except (Usage, UnreadableError) as error:
            self._ending.problem = f"--update-known has written nothing: {error}"
            self._report(totals, seed, None, pages)  # the results may have taken a long time
            raise
        return self._report(totals, seed, updates, pages)

    def _report(self, totals: Totals, seed: int, updates: Sequence[str] | None, pages: Pages) -> int:
        self._require_verdicts(totals)
        seconds = time.monotonic() - self._began
        results = Results(totals, self._saved, self._ending, seed, seconds, updates, self._compared)
        if self._as_json:
            printing.show_json(results.as_json())
        elif totals.counts["examples"] or totals.tests or totals.findings or self._compared:
            results.print()
        pages.end(results)
        return results.exit_code

    def _go_on_after(self, error: HandshakeError, totals: Totals) -> None:
        """Report the defect, and let all clients begin with the ApiVersions that works."""
        assert isinstance(self._target, ExternalKafka)
        self._add(failed_handshake(error), totals)
        versions = {**self._target.max_versions, "ApiVersions": error.working_version}
        self._target = attrs.evolve(self._target, max_versions=versions)
        self._check_brokers(self._target)

    def _update(self, known: KnownFile, totals: Totals) -> list[str] | None:
        """After an interrupt or a death, the verdicts say more about that event than about the tests."""
        if self._ending.is_interrupted or self._ending.has_dead_broker or not totals.tests:
            printing.problem("--update-known has written nothing, because the run has ended early")
            return None
        updates = known.update(totals.tests)
        totals.expected = known.expected
        return updates

    def _require_verdicts(self, totals: Totals) -> None:
        """A fixed test without a verdict leaves the run without one, unless its line expects that."""
        for test in totals.tests:
            if test.verdict == "unknown" and not totals.is_expected(test) and self._ending.problem is None:
                self._ending.problem = in_options(f"the test {test.name}: {test.detail}")
                printing.problem(self._ending.problem)

    def _run_tests(self, tests: Sequence[FixedTest], totals: Totals) -> bool:
        """Return whether the brokers are still alive."""
        is_alive, self._state = True, count(len(tests), "fixed test")
        if isinstance(self._target, ExternalKafka):
            with closing(run_tests(tests, self._target, self._on_turn)) as examples:
                for example in examples:
                    self._add(example, totals)
                    is_alive &= not example.is_fatal
                    self._state = f"{len(totals.tests)} of {count(len(tests), 'fixed test')}; {_progress(totals)}"
        self._on_turn()
        return is_alive

    def _run_examples(self, seconds: float, seed: int, totals: Totals, jobs: int, dask: str | None) -> None:
        chance, suspects = Random(seed), Suspects(Random(seed))  # noqa: S311  # not for secrets

        def tasks() -> Iterator[PlannedExample]:
            while True:
                yield PlannedExample(self._target, chance.getrandbits(64), suspects.left_out())

        end = time.time() + seconds  # the workers may be on other machines
        self._state = "example 1"
        with executor.workers(jobs, dask) as run_all:
            on_turn = self._on_turn if isinstance(self._target, ExternalKafka) else None
            for example in run_all(partial(run_example, end=end, on_turn=on_turn), tasks()):
                kind = example.failure and example.failure.kind
                suspects.add(example.used, None if kind == FLAW_NAME else kind)
                self._add(example, totals)
                if example.problem or time.time() >= end:
                    break
                self._state = _progress(totals)
                self._on_turn()

    def _add(self, example: Example, totals: Totals) -> None:
        for finding in totals.add(example):
            self._saved[finding.name] = self._save(finding.name, finding.failure, example.test)
            printing.above_status(f"found {in_options(finding.failure.finding)}")
        if example.last_steps:
            self._last = example
        if not example.problem:
            return
        problem = in_options(f"the test {example.test}: {example.problem}" if example.test else example.problem)
        self._ending.has_dead_broker |= example.is_fatal
        if example.test is None or example.is_fatal:
            self._ending.problem = problem
        # If an example could not even begin, the one before it may have killed the broker.
        if (last := self._last) is not None:
            self._last, name = None, f"last-steps-{last.test}" if last.test else "last-steps"
            files, _ = self._save(name, Failure("", problem, last.last_steps, f"no verdict: {problem}"), last.test)
            self._ending.last_steps.append(files["report"])
            printing.above_status(f"no verdict; the last steps are in {files['report']}")

    # the comparison

    def _comparison(self) -> BrokerComparison:
        assert isinstance(self._target, ExternalKafka)
        self._state = "asking for the versions and the settings"
        self._on_turn()
        return BrokerComparison(SocketBrokers(self._target), self._target.max_versions)

    def _compare(
        self, seconds: float, examples: int | None, seed: int, known: Sequence[KnownDifference], totals: Totals
    ) -> None:
        assert isinstance(self._target, ExternalKafka)
        search = self._search = Search(self._comparison(), seed, partial(compared.is_known, known=known))
        totals.advertised.update(search.comparison.layout.advertised)
        worst = Harm.NONE

        def on_turn() -> None:
            nonlocal worst
            for name, finding in search.findings.items():  # the progress counts the others
                if (harm := harm_of(finding.seen.difference)) < worst and not compared.is_known(name, known):
                    worst = harm
                    printing.above_status(f"found {finding.kind}: {name}")
            self._state = self._state and compared.progress_of(search)
            self._on_turn()

        try:
            search.run(seconds, on_turn, examples)
        except UnusableKafkaError:
            for number, script in enumerate(search.playing, 1):  # one of them may have killed the broker
                self._ending.last_steps.append(path := self._out / f"last-requests-{number}.json")
                runs.write(path, reports.file_of("", script).encode())
            printing.above_status(f"no verdict; the examples that were running are in {self._out}/last-requests-*.json")
            raise
        if self._target.keep_topics:
            search.keep_topics(on_turn)
        if apis := [api for api in search.not_permitted if api in _ESSENTIAL_APIS]:
            raise UnusableKafkaError(
                f"the login may not use {', '.join(apis)}, so the comparison has tested too little"
            )
        if search.counts["examples"] == search.counts["ended early"]:
            causes = "".join(f"; {times} ended at {name}" for name, times in search.endings.most_common(1))
            problem = f"each example of the comparison has ended early, so it has tested too little{causes}"
            if worst == Harm.NONE:
                raise UnusableKafkaError(problem)
            printing.above_status(problem)

    def _repeat_difference(self, path: Path, text: str, tries: int, seconds: float) -> int:
        if not isinstance(target := self._target, ExternalKafka):
            raise Usage(f"{path} has the requests of --compare, which need the address of a broker")
        try:
            name, requests = reports.read(text)
        except ValueError as error:
            raise Usage(f"{path}: {error}") from None
        replays: list[DifferenceReplay] = []
        with self._supervised():
            self._introduce()
            replays.append(DifferenceReplay(self._comparison(), name, requests))
            self._state = f"repeating {count(len(requests), 'request')}"
            replays[0].run(tries, seconds, self._on_turn, keep=target.keep_topics)
        report: dict[str, Any] = dict.fromkeys(_STAGES)
        again = replays[0] if replays else None
        if again is not None:
            others = dict(again.others)
            report["saved"] = {"steps": len(requests), "tries": again.tries, "returned": again.returned}
            report["saved"]["other_failures"] = others
        if again is not None and again.finding is not None:
            cause = compared.save(again.finding, self._out / f"{path.stem}-again", self._command)
            report |= {"finding": name, "repeat": cause.repeat, "report": str(cause.report), "steps": str(cause.steps)}
            if not self._as_json:
                printing.lines(f"{reports.text_of(cause.finding, cause.repeat)}report: {cause.report}")
        has_failed = again is not None and bool(again.returned or again.others)
        self._print_tries(report, has_failed=has_failed)
        return self._ending.exit_code(is_violated=has_failed, holds=False)

    # the replay

    def repeat(self, path: Path, tries: int, seconds: float) -> int:
        """Try the steps of a file, shrink them for `seconds`, and try the result. Return the exit code."""
        with suppress(UnreadableError):  # the reader of plans says what is wrong with the file
            if path.is_file() and reports.FORMAT in (text := read_text(path))[:100]:
                return self._repeat_difference(path, text, tries, seconds)
        report: dict[str, Any] = dict.fromkeys(_STAGES)
        best: list[Findings] = []
        try:
            plan = plans.read(path)
        except plans.PlanError as error:
            raise Usage(str(error)) from error
        try:
            target = replay.target_for(plan, self._target if isinstance(self._target, ExternalKafka) else None)
            with self._supervised():
                if test := plan.settings.get("test"):
                    raise UnusableKafkaError(f"{path} lacks the single requests of its test; --test {test} repeats it")
                self._introduce()
                repeating = Repeating(target, plan, self._on_turn)
                wanted = plan.settings.get("finding")
                for stage, entry in (("excerpt", "excerpt"), ("saved", "steps")):
                    if entry in plan.workload and not best:
                        report[stage] = self._try(repeating, steps := plan.workload[entry], tries, wanted, best)
                if best and seconds:
                    self._shrink(repeating, seconds, best)
                    if len(best[-1].steps) < len(steps):
                        report["shrunk"] = self._try(repeating, best[-1].steps, tries, best[0].kind, best)
        except plans.PlanError as error:
            raise Usage(f"plan {path}: {error}") from error
        if best:
            failure, is_shorter = failure_of(best[-1], target), len(best[-1].steps) < len(plan.workload["steps"])
            files, line = self._save(f"{path.stem}-{'shrunk' if is_shorter else 'again'}", failure)
            report |= {"finding": failure.finding, "repeat": line, **{kind: str(file) for kind, file in files.items()}}
            if not self._as_json:
                printing.lines(in_options(f"{failure.head}\n\n{failure.files['txt'].decode().rstrip()}"))
                printing.lines(f"report: {files['report']}\nrepeat: {line}")
        has_failed = bool(best) or any(report[stage]["other_failures"] for stage in _STAGES if report[stage])
        self._print_tries(report, has_failed=has_failed)
        return self._ending.exit_code(is_violated=has_failed, holds=False)

    def _try(
        self, repeating: Repeating, steps: Any, tries: int, kind: str | None, best: list[Findings]
    ) -> dict[str, Any]:
        """Add the shortest run with a failure of this kind to `best`. Without a kind, the most frequent one counts."""
        self._state = f"trying {count(len(steps), 'step')} {count(tries, 'time')}"
        ended = repeating.tries(steps, tries)
        kinds = Counter(findings.kind for findings in ended if findings.kind)
        kind = kind or next(iter(dict(kinds.most_common())), None)
        failed = [findings for findings in ended if kind and findings.kind == kind]
        best += sorted(failed, key=lambda findings: len(findings.steps))[:1]
        others = {other: number for other, number in kinds.items() if other != kind}
        return {"steps": len(steps), "tries": tries, "returned": len(failed), "other_failures": others}

    def _shrink(self, repeating: Repeating, seconds: float, best: list[Findings]) -> None:
        def progress(findings: Findings) -> None:
            best[1:] = [findings]
            self._state = f"shrinking, now {count(len(findings.steps), 'step')}"

        progress(best[0])
        repeating.shrink(best[0], seconds, progress)

    def _print_tries(self, report: dict[str, Any], *, has_failed: bool) -> None:
        if self._as_json:
            ending = {"interrupted": self._ending.is_interrupted, "error": self._ending.problem}
            printing.show_json({"verdict": "violated" if has_failed else "unknown", **report, **ending})
            return
        for stage, name in _STAGES.items():
            if (tried := report[stage]) is not None:
                others = "".join(f"; {number} had {kind} instead" for kind, number in tried["other_failures"].items())
                times = f"{tried['returned']} of {tried['tries']} {'try' if tried['tries'] == 1 else 'tries'}"
                printing.line(f"{name} ({count(tried['steps'], 'step')}): the failure returned in {times}{others}")
        if report["saved"] is not None and not has_failed:
            printing.line("this does not show that the bug is fixed, because the tries may have missed its moment")


def _progress(totals: Totals) -> str:
    work = ", ".join(f"{name}: {number}" for name, number in totals.counts.items())
    found = ", ".join(dict.fromkeys(finding.failure.kind for finding in totals.findings))
    return f"{work}; found: {found or 'nothing'}"
