"""Compares the results of a run with the list of the tests that do not pass (`expected.toml`).

A run fails if a test that is not listed fails twice, if a listed test passes or twice has a failure that is not
recorded (`failures.json`), if a node or a JVM crashes, if the list names a test that does not exist, or if no test
runs. An unstable test may pass or fail in any way, and never counts as passed.
"""

import tomllib
from dataclasses import dataclass
from operator import attrgetter

from kafka_suite import failures
from kafka_suite.results import Result

CAUSES = {
    "internals": "reads the broker's internals",
    "lacking": "needs what Tautolog lacks",
    "difference": "meets a documented difference",
    "text": "only a text or an order differs",
    "unstable": "unstable",
}
ADAPTATIONS = {"level": "passed at another feature level", "helper": "passed without a helper that reads metrics"}
PASSED = "passed"
SKIPPED = "skipped"
UNEXPECTED = "unexpected"


@dataclass(frozen=True)
class Entry:
    """`tests` names classes, methods and invocations. The head of `expected.toml` explains the other fields."""

    cause: str
    why: str
    tests: list[str]
    run: bool = True
    soft: bool = False


def scopes(name):
    """The names under which the list can have a test, the narrowest first."""
    method = name.partition("[")[0]
    return [name, method, method.rpartition(".")[0]]


class Expected:
    """`failures` has the recorded failures of each listed invocation."""

    def __init__(self, text="", recorded=()):
        self.failures = dict(recorded)
        self.entries = {}
        for fields in tomllib.loads(text).get("entry", []):
            entry = Entry(**fields)
            if entry.cause not in CAUSES:
                raise ValueError(f"the cause {entry.cause} is not one of {', '.join(CAUSES)}")
            for name in entry.tests:
                if "[" in name and (entry.soft or not entry.run):
                    raise ValueError(f"{name} is an invocation, but `run` and `soft` apply to whole methods")
                if self.entries.setdefault(name, entry) is not entry:
                    raise ValueError(f"{name} is listed twice")

    def entry_of(self, name):
        return next((self.entries[scope] for scope in scopes(name) if scope in self.entries), None)

    def is_left_out(self, name):
        entry = self.entry_of(name)
        return entry is not None and not entry.run

    def is_soft(self, name):
        entry = self.entry_of(name)
        return entry is not None and entry.soft

    def needs_record(self, name):
        entry = self.entry_of(name)
        return entry is not None and entry.run and entry.cause != "unstable"

    def record(self, verdicts):
        """Replace the failures of the tests that have run, and forget those of tests that are no longer listed."""
        for verdict in verdicts:
            if verdict.has_run:
                self.failures[verdict.name] = failures.confirmed(verdict.attempts, self.failures.get(verdict.name, ()))
        self.failures = {name: texts for name, texts in self.failures.items() if texts and self.needs_record(name)}

    def for_control(self):
        """Apache Kafka must pass each test that runs."""
        control = Expected()
        control.entries = {name: entry for name, entry in self.entries.items() if not entry.run}
        return control

    def unknown_names(self, methods, results):
        """The listed names that are not among all `methods`, and the listed invocations that their method lacked."""
        known = {scope for name in [*methods, *(result.name for result in results)] for scope in scopes(name)}
        not_chosen = set(methods) - {scopes(result.name)[1] for result in results}
        return [name for name in self.entries if name not in known and scopes(name)[1] not in not_chosen]


@dataclass(frozen=True)
class Verdict:
    """`outcome` is `PASSED`, an adaptation, `SKIPPED`, `UNEXPECTED` or a cause. A repeat adds to `attempts`."""

    attempts: list[Result]
    outcome: str
    reason: str = ""

    @property
    def name(self):
        return self.attempts[0].name

    @property
    def has_run(self):
        return self.attempts[0].status not in ("left out", "skipped")

    @property
    def has_passed(self):
        return self.outcome == PASSED or self.outcome in ADAPTATIONS

    @property
    def needs_repeat(self):
        first, *later = self.attempts
        return self.outcome == UNEXPECTED and not (later or first.has_passed or first.crashes)


def verdicts(results, expected):
    """A verdict for each test. Unit tests, which start no node, say nothing about the broker and get none."""
    attempts = {}
    for result in results:
        attempts.setdefault(result.id, []).append(result)
    of_broker = [tried for tried in attempts.values() if tried[0].status != "no node"]
    return sorted((_verdict(tried, expected) for tried in of_broker), key=attrgetter("name"))


def _verdict(attempts, expected):
    last = attempts[-1]
    entry = expected.entry_of(last.name)
    if crashes := [log for attempt in attempts for log in attempt.crashes]:
        return Verdict(attempts, UNEXPECTED, f"a process has crashed: {crashes[0]}")
    if attempts[0].status == "skipped":
        return Verdict(attempts, SKIPPED, "Kafka's test skips itself")
    if entry is None and last.has_passed:
        return Verdict(attempts, next((name for name in ADAPTATIONS if name in last.adaptations), PASSED))
    if entry is None:
        return Verdict(attempts, UNEXPECTED, "fails, and is not listed")
    if last.has_passed and entry.cause != "unstable":
        return Verdict(attempts, UNEXPECTED, f"passes, but is listed: {entry.why}")
    if entry.soft and last.status != "finished":
        return Verdict(attempts, UNEXPECTED, "does not reach its end with soft assertions")
    unrecorded = sorted(failures.of(last).difference(expected.failures.get(last.name, ())))
    if unrecorded and expected.needs_record(last.name):
        return Verdict(attempts, UNEXPECTED, f"has a failure that is not recorded: {'; '.join(unrecorded)}")
    return Verdict(attempts, entry.cause, entry.why)
