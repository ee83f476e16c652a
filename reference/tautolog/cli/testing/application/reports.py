"""The verdict of `tautolog test`: as text, as JSON, and as a report in the XML format of JUnit.

A CI system takes any report that it finds. So a failing report replaces the old one as soon as its path is known, and stays there
if the test is killed.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final
from xml.etree import ElementTree as ET

import attrs

from tautolog.cli import printing
from tautolog.cli.errors import DONE, UNKNOWN, VIOLATED, Usage
from tautolog.common.text import escaped
from tautolog.testing.application.passwords import Passwords

OUTCOMES: Final = {DONE: "holds", VIOLATED: "violated", UNKNOWN: "unknown"}
OUTPUT_LINES: Final = 200
SHOWN_LINES: Final = 20
"""How many lines of the output follow the verdict "unknown", whose reason they often have."""


@attrs.define
class Verdict:
    """`seconds` has the time of each seed that has passed. `log` has all output of the program, unless it was deleted."""

    name: str
    code: int = DONE
    seconds: dict[int, float] = attrs.field(factory=dict)
    total_s: float = 0.0
    records: int = 0
    faults: int = 0
    moments: list[str] = attrs.field(factory=list)
    failure: str | None = None
    warnings: list[str] = attrs.field(factory=list)
    not_recovered: list[str] = attrs.field(factory=list)
    not_tried: list[str] = attrs.field(factory=list)
    before_kill: list[str] = attrs.field(factory=list)
    """The last output of a process that hung."""
    servers: dict[str, tuple[str, str]] = attrs.field(factory=dict)
    """The addresses of the program's servers without a proxy, each with its description and with what to add."""
    output: str = ""
    log: str | None = None
    history: Path | None = None

    def without(self, passwords: Passwords) -> Verdict:
        """Return a copy with stars in the place of the passwords."""
        return attrs.evolve(
            self,
            name=passwords.hide(self.name),
            failure=self.failure and passwords.hide(self.failure),
            warnings=list(map(passwords.hide, self.warnings)),
            before_kill=list(map(passwords.hide, self.before_kill)),
            output=passwords.hide("\n".join(self.last_output)),
        )

    @property
    def last_output(self) -> list[str]:
        """The end of what the program has printed."""
        return self.output.splitlines()[-OUTPUT_LINES:]

    @property
    def _gaps(self) -> list[str]:
        return [f"no faults were injected at {server}: {advice}" for server, advice in self.servers.values()]

    def document(self) -> dict[str, Any]:
        """Return what `--json` prints."""
        return {
            "outcome": OUTCOMES[self.code],
            "passed_seeds": list(self.seconds),
            "records": self.records,
            "faults": self.faults,
            "failure": self.failure,
            "warnings": self.warnings,
            "not_recovered": self.not_recovered,
            "not_tried": self.not_tried,
            "servers_without_faults": [
                {"address": address, "advice": advice} for address, (_, advice) in self.servers.items()
            ],
            "output": "\n".join(self.last_output),
            "log": self.log,
            "history": self.history and str(self.history),
        }

    def show(self) -> None:
        """Print the verdict for people."""
        if self.failure is not None:
            self._show_failure(self.failure)
            return
        kinds = (self.not_recovered, self._gaps)
        gaps = "".join(f"; but {'; '.join(texts)}" for texts in kinds if texts)
        printing.line(f"holds, with faults at these moments: {', '.join(self.moments)}{gaps}")
        if self.not_recovered:
            printing.line("Without --allow no-recovery, that is a violation, and its report has a timeline and advice.")
        printing.lines("\n  ".join(["not tried:", *self.not_tried]))

    def _show_failure(self, failure: str) -> None:
        """The verdict comes first, and all else goes to standard error."""
        printing.lines(f"{OUTCOMES[self.code]}: {failure}")
        for text in (*(text for text in self.not_recovered if text not in failure), *self._gaps):
            printing.problem(text)
        if self.before_kill:
            printing.lines("\n".join(self.before_kill), err=True)
        end = self.last_output[-SHOWN_LINES:] if self.code == UNKNOWN else []
        printing.lines(
            "\n".join([f"The program's output is in {self.log}{'. It ends with:' * bool(end)}", *end]), err=True
        )

    def write_junit(self, path: Path) -> None:
        """Write a test case for each seed. A violation is a failure, and "unknown" is an error, so neither passes a gate."""
        suite = ET.Element("testsuite", name="tautolog", time=f"{self.total_s:.3f}")
        for seed, seconds in self.seconds.items():
            self._case(suite, f"seed {seed}", seconds)
        if self.failure is not None:
            case = self._case(suite, "verdict", self.total_s - sum(self.seconds.values()))
            lines = self.failure.split("\n")
            problem = ET.SubElement(case, "failure" if self.code == VIOLATED else "error", type=OUTCOMES[self.code])
            problem.set("message", escaped(lines[0]))
            problem.text = _text(lines)
        for address, text in zip(self.servers, self._gaps, strict=True):
            ET.SubElement(self._case(suite, escaped(f"faults at {address}"), 0), "skipped", message=escaped(text))
        for text in self.not_recovered:
            ET.SubElement(self._case(suite, "recovery", 0), "skipped", message=escaped(text))
        suite.set("skipped", str(len(suite.findall("*/skipped"))))
        suite.set("tests", str(len(suite)))
        suite.set("failures", str(int(self.code == VIOLATED)))
        suite.set("errors", str(int(self.code == UNKNOWN)))
        ET.SubElement(suite, "system-out").text = _text(self.last_output)
        ET.SubElement(suite, "system-err").text = _text(self.warnings + [f"not tried: {one}" for one in self.not_tried])
        root = ET.Element("testsuites")
        root.append(suite)
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            ET.ElementTree(root).write(path, "utf-8", xml_declaration=True)
        except OSError as error:
            raise Usage(f"--junit-xml {path}: {error.strerror}") from None

    def _case(self, suite: ET.Element, name: str, seconds: float) -> ET.Element:
        return ET.SubElement(suite, "testcase", classname=escaped(self.name), name=name, time=f"{seconds:.3f}")


def write_without_verdict(path: Path, reason: str) -> None:
    """Write a report that passes no gate. A pipe gets only the final report, because it would keep both."""
    if not path.exists() or path.is_file():
        Verdict("tautolog test", UNKNOWN, failure=reason).write_junit(path)


def _text(lines: list[str]) -> str:
    """XML cannot hold the escape codes with which programs colour their output."""
    return "\n".join(map(escaped, lines))
