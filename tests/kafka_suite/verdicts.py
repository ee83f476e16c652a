"""Compares the results of a run with the list of the tests that do not pass (`expected.toml`).

A run fails if a test that is not listed fails twice, if a listed test passes, if a node or a JVM crashes, if the list
names a test that does not exist, or if no test runs. An unstable test may pass or fail, and never counts as passed.
"""

import tomllib
from dataclasses import dataclass
from operator import attrgetter

from kafka_suite.results import Result

CAUSES = {
    "internals": "reads the broker's internals",
    "lacking": "needs what Tautolog lacks",
    "difference": "meets a documented difference",
    "text": "only a text or an order differs",
    "unstable": "unstable",
}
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
    def __init__(self, text=""):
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
    """`outcome` is `PASSED`, `SKIPPED`, `UNEXPECTED` or a cause. `attempts` has two results after a repeat."""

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
    def needs_repeat(self):
        first, *later = self.attempts
        return self.outcome == UNEXPECTED and not (later or first.has_passed or first.crashes)


def verdicts(results, expected):
    """A verdict for each test. Unit tests, which start no node, say nothing about the broker and get none."""
    attempts = {}
    for result in results:
        attempts.setdefault(result.id, []).append(result)
    of_broker = [tried for tried in attempts.values() if tried[0].status != "no node"]
    return sorted((_verdict(tried, expected.entry_of(tried[0].name)) for tried in of_broker), key=attrgetter("name"))


def _verdict(attempts, entry):
    last = attempts[-1]
    if crashes := [log for attempt in attempts for log in attempt.crashes]:
        return Verdict(attempts, UNEXPECTED, f"a process has crashed: {crashes[0]}")
    if attempts[0].status == "skipped":
        return Verdict(attempts, SKIPPED, "Kafka's test skips itself")
    if entry is None:
        return (
            Verdict(attempts, PASSED) if last.has_passed else Verdict(attempts, UNEXPECTED, "fails, and is not listed")
        )
    if last.has_passed and entry.cause != "unstable":
        return Verdict(attempts, UNEXPECTED, f"passes, but is listed: {entry.why}")
    if entry.soft and last.status != "finished":
        return Verdict(attempts, UNEXPECTED, "does not reach its end with soft assertions")
    return Verdict(attempts, entry.cause, entry.why)
