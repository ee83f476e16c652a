"""The raw result of one invocation of a test, and the file that keeps those of a run."""

import json
import re
from dataclasses import asdict, dataclass, field


def name_of(unique_id):
    """The name of a class, a method or an invocation, from JUnit's id.

    >>> name_of("[engine:junit-jupiter]/[class:kafka.ATest]/[test-template:testB(int)]/[test-template-invocation:#2]")
    'kafka.ATest.testB[2]'
    """
    parts = re.findall(r"/\[[a-z-]+:([^(\]]+)", unique_id)
    return "".join(f"[{part[1:]}]" if part.startswith("#") else f".{part}" for part in parts).removeprefix(".")


@dataclass(frozen=True)
class Result:
    """`status` is "finished", "failed", "skipped" (by the test itself), "left out", or "no node" for a unit test.

    `faults` has the stack traces of soft assertions and of looks at internals, and then of the error that has ended it.
    `crashes` names the logs of the nodes that have written a traceback or died, or the log of a JVM that has died.
    `adaptations` has keys of `verdicts.ADAPTATIONS`.
    """

    id: str
    status: str
    faults: list[str] = field(default_factory=list)
    crashes: list[str] = field(default_factory=list)
    seconds: float = 0.0
    adaptations: list[str] = field(default_factory=list)

    @property
    def name(self):
        return name_of(self.id)

    @property
    def has_passed(self):
        return self.status == "finished" and not self.faults and not self.crashes


def append(path, result):
    with path.open("a", encoding="utf-8") as file:
        file.write(json.dumps(asdict(result)) + "\n")


def read(path):
    return [Result(**json.loads(line)) for line in path.read_text("utf-8").splitlines()]
