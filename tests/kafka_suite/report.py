"""The table of a run, and its file in JUnit's XML format."""

import re
from xml.etree import ElementTree as ET

from kafka_suite import failures
from kafka_suite.verdicts import ADAPTATIONS, CAUSES, PASSED, SKIPPED, UNEXPECTED, scopes

ROWS = {PASSED: "passed unchanged", **ADAPTATIONS, **CAUSES, SKIPPED: "disabled by Kafka", UNEXPECTED: "unexpected"}
MAX_FAULT_CHARACTERS = 4000


def table(verdicts):
    """The table of `docs/reference/compatibility.md`."""

    def row(title, chosen):
        run = sum(verdict.has_run for verdict in chosen)
        return f"| {title} | {run:,} | {len(chosen) - run:,} | {len(chosen):,} |"

    groups = {title: [verdict for verdict in verdicts if verdict.outcome == outcome] for outcome, title in ROWS.items()}
    rows = [row(title, chosen) for title, chosen in groups.items() if chosen]
    return "\n".join(["| result | run | left out | all |", "|---|--:|--:|--:|", *rows, row("**all**", verdicts)])


def remarks(verdicts):
    """Yield a line for each test that was repeated, and a paragraph for each that fails the run."""
    for verdict in verdicts:
        if verdict.has_passed and len(verdict.attempts) > 1:
            yield f"REPEATED {verdict.name}: failed at first, and then passed"
        elif verdict.outcome in CAUSES and failures.of(verdict.attempts[0]) != failures.of(verdict.attempts[-1]):
            yield f"REPEATED {verdict.name}: failed in another way at first"
    for verdict in verdicts:
        if verdict.outcome == UNEXPECTED:
            repeated = " (repeated once)" if len(verdict.attempts) > 1 else ""
            faults = [fault.partition("\n")[0][:300] for fault in verdict.attempts[-1].faults[:3]]
            yield "\n    ".join([f"UNEXPECTED {verdict.name}: {verdict.reason}{repeated}", *faults])


def write_xml(path, verdicts):
    """A listed test is `skipped`. The first attempt of a test that then passed is a `flakyFailure`, as in Maven."""
    suite = ET.Element("testsuite", name="kafka-tests", tests=str(len(verdicts)))
    for verdict in verdicts:
        class_name = scopes(verdict.name)[-1]
        case = ET.SubElement(suite, "testcase", classname=class_name, name=verdict.name.removeprefix(f"{class_name}."))
        case.set("time", str(verdict.attempts[-1].seconds))
        if verdict.outcome == UNEXPECTED:
            ET.SubElement(case, "failure", message=verdict.reason).text = _faults(verdict)
        elif not verdict.has_passed:
            ET.SubElement(case, "skipped", message=f"{verdict.outcome}: {verdict.reason}").text = _faults(verdict)
        elif len(verdict.attempts) > 1:
            ET.SubElement(case, "flakyFailure", message="repeated once").text = _faults(verdict)
    suite.set("failures", str(len(suite.findall("*/failure"))))
    suite.set("skipped", str(len(suite.findall("*/skipped"))))
    ET.indent(suite)
    ET.ElementTree(suite).write(path, encoding="utf-8", xml_declaration=True)


def _faults(verdict):
    text = "\n".join(fault[:MAX_FAULT_CHARACTERS] for attempt in verdict.attempts for fault in attempt.faults)
    return re.sub("[\0-\x08\x0b-\x1f]", "?", text)  # XML cannot have these characters
