"""Writes the page: one file that needs no network. The text is plain HTML; only the drawing needs the script.

The same history and verdict give the same bytes.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tautolog_checkers.guarantees import DAMAGE, GUARANTEES, guarantee_of
from tautolog_checkers.history.events import INFO, OK, History
from tautolog_checkers.history.operations import Operation
from tautolog_checkers.history.order import LINES
from tautolog_checkers.history.values import thaw
from tautolog_checkers.kafka.checks import final_read
from tautolog_checkers.kafka.checks.run_events import is_of_drill
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.report.lanes import system_lane
from tautolog_checkers.report.page_data import WITNESSES, Report, page_data
from tautolog_checkers.report.shell import drawn_page, plain
from tautolog_checkers.report.text import abridged, event_text, shortened, text_of
from tautolog_checkers.verdict import EXAMPLES, Anomaly, Verdict

FAULTS = 3
"""How many faults are in the text."""

SUPPORTING = 3
"""How many supporting operations are in the text."""

LOSSES = {
    "unseen": "acknowledged, but missing in every poll",
    "lost-write": "written, but missing in every poll",
    "vanished": "written, but missing in the last read",
}
"""The classes that show a lost record -> what happened to it."""


def write_page(path: str | Path, history: History, verdict: Verdict, title: str = "") -> None:
    """Write the page of one history.

    Args:
        path: the file to write.
        history: the history.
        verdict: its verdict.
        title: the headline, for example the name of the history.

    """
    Path(path).write_text(render_page(history, verdict, title), encoding="utf-8", errors="backslashreplace")


def render_page(history: History, verdict: Verdict, title: str = "") -> str:
    """The page as text."""
    report = Report(history, verdict)
    parts = {
        "story": _explanation(verdict) + _loss(report) + _facts(report),
        "summary": _summary(verdict),
        "witness": _witness(report),
        "classes": _classes(verdict),
    }
    return drawn_page(Path(__file__).parent, title or "history", verdict.outcome, parts, page_data(report))


def _explanation(verdict: Verdict) -> str:
    """Describe the verdict for readers who do not know such pages."""
    cause = verdict.cause
    if cause is None:
        damaged = any(name in verdict.anomalies for names in DAMAGE.values() for name in names)
        whole = verdict.holds and verdict.model == "kafka" and not damaged
        more = ": the checks found no record that is lost, duplicated or out of order" if whole else ""
        return f'<p class="what">{plain(abridged(verdict.reason))}{more}</p>'
    guarantee = f'<p class="guarantee">Broken guarantee: {plain(guarantee_of(cause))}.</p>'
    name = "failure" if is_of_drill(cause) else cause.name
    return f'<p class="what"><b>{plain(name)}</b> {plain(abridged(cause.text))}</p>{guarantee}'


def _loss(report: Report) -> str:
    """Say that acknowledged records are lost. The first anomaly often shows only a consequence, such as two records at one offset."""
    verdict = report.verdict
    if report.kafka is None:
        return ""
    losses: dict[str, tuple[int, Any, Any]] = {
        name: (verdict.anomalies[name], first.key, first.records[0])
        for name in ("unseen", "lost-write")
        if name in verdict.forbidden
        for first in verdict.examples[name][:1]
    }
    if "broker-failed" in verdict.anomalies:  # the run has ended there, so the consumers may only have been late
        losses.pop("unseen", None)
    if "vanished" in verdict.forbidden and (missing := _missing_in_the_end(report.kafka)):
        losses["vanished"] = len(missing), *missing[0]
    if not losses:
        return ""
    name = max(losses, key=lambda name: losses[name][0])  # one record can show several classes
    lost, key, value = losses[name]
    record = f"{shortened(text_of(thaw(value)), 40)} in {shortened(str(key), 40)}"
    if lost == 1:
        sentence = f"1 record was {LOSSES[name]}: {record}."
    else:
        sentence = f"{lost:,} records were {LOSSES[name]}, for example {record}."
    return f'<p class="loss">Lost: {plain(sentence)}</p>'


def _missing_in_the_end(kafka: KafkaHistory) -> list[tuple[Any, Any]]:
    """The written records that the last read did not find at all. `vanished` counts offsets, also that of a record that has moved."""
    final, missing = final_read.contents(kafka) or {}, []
    for key, log in kafka.partitions.items():
        gone = (log.acknowledged | (log.polled - log.failed)) - set(final.get(key, {}).values())
        missing += [(key, value) for value in log.writers if value in gone]
    return missing


def _counted(times: int, done: str, different: int, remark: str) -> str:
    """How often clients did something with a record, with the number of different ones if that is smaller."""
    remark = f" ({remark.format(different)})" if different < times else ""
    return f", {times:,} {done}{remark}" if times else ""


def _facts(report: Report) -> str:
    """How many records the clients handled, and the first faults."""
    sentences = []
    if report.kafka is not None:
        logs = report.kafka.partitions.values()
        processed = [one.entries[0] for one in report.kafka.worker_events if one.f == "process" and one.type == OK]
        # A send of several records is unknown if one of them is, but the others have their offsets.
        unknown = [
            pairs
            for one in report.kafka.transactions
            if one.f == "send" and one.type == INFO
            for pairs in one.writes.values()
        ]
        acknowledged = sum(len(log.acknowledged) for log in logs)
        acknowledged += sum(offset is not None for pairs in unknown for offset, _ in pairs)
        counts = f"{acknowledged:,} acknowledged"
        counts += _counted(len(processed), "processed", len(set(processed)), "at {:,} different offsets")
        polls = [values for one in report.kafka.transactions if one.type == OK for _, values in one.reads.values()]
        counts += _counted(sum(map(len, polls)), "read", sum(len(log.polled) for log in logs), "{:,} different records")
        sentences.append(f"Records: {counts}.")
    faults = [(position, event) for position, event in report.marks if system_lane(event.process) == "faults"]
    if faults:
        listed = ", ".join(f"{event_text(event, 40)} at {report.when(at)}" for at, event in faults[:FAULTS])
        sentences.append(f"Faults: {listed}{f' and {len(faults) - FAULTS} more' if len(faults) > FAULTS else ''}.")
    return f"<p>{plain(' '.join(sentences))}</p>" if sentences else ""


def _summary(verdict: Verdict) -> str:
    rows = [
        ("operations", verdict.operations),
        ("model", verdict.model),
        ("algorithm", verdict.algorithm),
        ("rules", verdict.rules),
        ("ordered by", "" if verdict.order == LINES else verdict.order),
        ("not checked", abridged("; ".join(f"{topic}, because {why}" for topic, why in verdict.left_out.items()))),
        ("witness", ", ".join(map(str, verdict.witness[:20])) + "…" * (len(verdict.witness) > 20)),
        ("supporting", ", ".join(map(str, verdict.supporting[:20])) + "…" * (len(verdict.supporting) > 20)),
    ]
    return "".join(f"<div><dt>{name}</dt><dd>{plain(text)}</dd></div>" for name, text in rows if text not in {"", 0})


def _witness(report: Report) -> str:
    """List the operations that show the anomaly, and the steps that no state allows."""
    verdict = report.verdict
    wanted, supporting = set(report.headline.operations), set(verdict.supporting)
    if not wanted and not verdict.last_states:
        return ""
    found = [operation for operation in report.operations if operation.index in wanted]
    supporting_operations = [operation for operation in report.operations if operation.index in supporting]
    rows = "".join(_row(report, operation, number) for number, operation in enumerate(found[:WITNESSES], 1))
    rows += "".join(_row(report, operation, None) for operation in supporting_operations[:SUPPORTING])
    hidden = max(0, len(found) - WITNESSES) + max(0, len(supporting_operations) - SUPPORTING)
    more = f'<p class="more">{hidden} more</p>' if hidden else ""
    parts = [f"<h2>The operations that show it</h2><table>{rows}</table>{more}"] if rows else []
    if verdict.last_states:
        steps = "".join(f"<li>{plain(abridged(state.text))}</li>" for state in verdict.last_states)
        parts.append(f"<h2>Illegal next steps</h2><ul>{steps}</ul>")
    return f'<section id="evidence">{"".join(parts)}</section>'


def _row(report: Report, operation: Operation, number: int | None) -> str:
    """The row of one operation. Operations of the witness have a number, supporting ones have none."""
    lane, text, end, when = report.cells(operation, report.headline)
    if number is None:
        start, end = '<tr class="supporting"><td></td>', "supporting"
    else:
        start = f"<tr><td><i>{number}</i></td>"
    return start + "".join(f"<td>{plain(cell)}</td>" for cell in (lane, text, end, when)) + "</tr>"


def _classes(verdict: Verdict) -> str:
    if not verdict.anomalies:
        return ""
    parts = []
    opening = None if verdict.cause is None else verdict.cause.name
    order = sorted(verdict.anomalies, key=lambda name: (name != opening, name not in verdict.forbidden))
    for name in order:
        count = verdict.anomalies[name]
        forbidden = "forbidden" if name in verdict.forbidden else "allowed"
        examples = verdict.examples.get(name, [])
        items = "".join(_item(finding, number) for number, finding in enumerate(examples))
        more = f"<p class=more>{count - len(examples):,} more</p>" if count > len(examples) >= EXAMPLES else ""
        guarantee = f"<p class=guarantee>{plain(guarantee_of(examples[0]) if examples else GUARANTEES[name])}</p>"
        parts.append(
            f'<section class="{forbidden}" data-class="{plain(name)}">'
            f"<h3>{plain(name)} <b>{count}</b> <i>{forbidden}</i></h3>{guarantee}<ol>{items}</ol>{more}</section>"
        )
    return f"<aside><h2>Anomalies found</h2>{''.join(parts)}</aside>"


def _item(finding: Anomaly, number: int) -> str:
    title = f"operations: {', '.join(map(str, finding.operations))}"
    return f'<li><button data-finding="{number}" title="{title}">{plain(abridged(finding.text))}</button></li>'
