"""Chooses what the page of a run shows: the moments that matter, and the messages around them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import Any, Final, Protocol

import attrs

from tautolog.core.controller import recovery
from tautolog.core.replication import elections_by_logs
from tautolog.drawing.messages import DATA, NOTABLE, ROUTINE, Said, api_of, said
from tautolog.drawing.watching import METADATA, LogState, Message, Watch
from tautolog.sim.faults import FAULTS, Fault
from tautolog.sim.plan import Plan
from tautolog.sim.scheduler import MICROSECOND, MILLISECOND
from tautolog_checkers import Verdict
from tautolog_checkers.history.events import History
from tautolog_checkers.history.jsonl import read_lines
from tautolog_checkers.history.operations import pair
from tautolog_checkers.history.problems import Problems
from tautolog_checkers.report.text import operation_text

NEAR: Final = 4
"""How many messages are shown after a moment, and before the next one."""


@attrs.frozen
class Moment:
    """Something that the reader must see. `kind` is fault, end, leader, lost, operation or violated."""

    time_ns: int
    kind: str
    text: str
    places: tuple[str, ...]
    """The brokers or clients that it concerns."""
    note: str = ""
    until_ns: int | None = None
    """The end of the fault, if the moment is a fault."""
    log: str | None = None
    """The log that the moment concerns, or None if it concerns all logs."""


@attrs.frozen
class PageContent:
    """The content of a page."""

    end_ns: int
    columns: tuple[str, ...]
    """Clients that write, brokers, and other clients."""
    brokers: tuple[str, ...]
    logs: tuple[str, ...]
    focus: str
    """The log that the page shows first."""
    moments: tuple[Moment, ...]
    messages: tuple[tuple[Message, list[Said]], ...]
    shown: dict[str, dict[int, int]]
    """For each log, the shown messages by their position, and how often each of them was repeated."""
    states: tuple[LogState, ...]
    down: tuple[tuple[str, int, int], ...]
    """The brokers that did not run, from when, and until when."""


class Result(Protocol):
    """What the drawing needs of a finished run."""

    @property
    def history(self) -> bytes:
        """The history, as JSON Lines."""

    @property
    def verdict(self) -> Verdict:
        """The verdict of the checkers."""

    @property
    def plan(self) -> Plan:
        """The seed, the workload and the protections that were off."""

    @property
    def struck(self) -> Sequence[Fault]:
        """The faults that have begun, each with its real time and its machines."""

    @property
    def virtual_ms(self) -> int:
        """The simulated time at the end."""

    @property
    def seen(self) -> tuple[int, tuple[str, ...]] | None:
        """The time in nanoseconds at which the violation has shown, and the clients that saw it. None means the end of the run."""


def build_scene(watch: Watch, result: Result) -> PageContent:
    """Choose the content of the page for the run of a campaign."""
    history = read_lines(result.history, Problems(f"seed {result.plan.seed}"))
    end_ns = _end(history)
    findings = [*_operations(history, result, watch.clients), *_violation(result, end_ns)]
    scene = watched_scene(watch, result.struck, end_ns, findings)
    return attrs.evolve(scene, focus=_focus(scene.logs, result))


def watched_scene(watch: Watch, faults: Iterable[Fault], end_ns: int, findings: Iterable[Moment]) -> PageContent:
    """The scene of any run up to `end_ns`. `findings` are the moments that only the caller knows."""
    states = tuple(state for state in watch.logs if state.time_ns <= end_ns)
    names = sorted({state.log for state in states} - {METADATA})
    logs = (*names, METADATA)
    down = tuple(_down(watch, end_ns))
    moments = [
        *_faults(faults, end_ns),
        *(Moment(time, "end", f"{name} runs again", (name,)) for name, _, time in down if time < end_ns),
        *_changes(states, watch.started),
        *findings,
    ]
    moments.sort(key=lambda one: one.time_ns)
    messages = tuple(
        (one, [part for part in said(one, watch.topics) if part.log in logs])
        for one in watch.messages
        if one.sent_ns <= end_ns
    )
    shown = {log: _shown(log, messages, [one.time_ns for one in moments if one.log in {None, log}]) for log in logs}
    brokers = tuple(sorted({name for _, name in watch.started}))
    return PageContent(
        end_ns=end_ns,
        columns=_columns(brokers, [one for one, _ in messages]),
        brokers=brokers,
        logs=logs,
        focus=logs[0],
        moments=tuple(moments),
        messages=messages,
        shown=shown,
        states=states,
        down=down,
    )


def _end(history: History) -> int:
    """The time of the violation, or of the last read. After it, the brokers only stop.

    A run that a wrong response has cut short has neither, and ends with its last event.
    """
    times = [event.time for event in history.events if event.f in {"failed", "quiet"} and event.time is not None]
    return max(times or (event.time or 0 for event in history.events))


def _columns(brokers: Sequence[str], messages: Iterable[Message]) -> tuple[str, ...]:
    clients: dict[str, bool] = {}
    for message in messages:
        if message.target not in brokers:
            clients.setdefault(message.target, False)
        if message.source not in brokers:
            clients[message.source] = clients.get(message.source, False) or api_of(message) == "Produce"
    writers = sorted(name for name, writes in clients.items() if writes)
    return (*writers, *brokers, *sorted(clients.keys() - set(writers)))


def _focus(logs: Sequence[str], result: Result) -> str:
    """The log that the violation names."""
    cause = result.verdict.cause
    sentence = "" if cause is None else f"{cause.key} {cause.text}"
    named = [log for log in logs if re.search(rf"\b{re.escape(log)}\b", sentence)]
    return named[0] if named else METADATA if "quorum" in sentence else logs[0]


def _down(watch: Watch, end_ns: int) -> Iterator[tuple[str, int, int]]:
    brokers = {name for _, name in watch.started}
    for time, name in watch.ended:
        if name in brokers and time <= end_ns:
            yield (
                name,
                time,
                min(
                    [start for start, other in watch.started if other == name and start >= time],
                    default=end_ns + MICROSECOND,
                ),
            )


# moments


def _faults(faults: Iterable[Fault], end_ns: int) -> Iterator[Moment]:
    for fault in faults:
        begin = fault.at_ms * MILLISECOND + fault.delay_us * MICROSECOND
        until = end_ns if fault.lasting else begin + fault.for_ms * MILLISECOND
        length = ", lasting" if fault.lasting else f" for {fault.for_ms / 1000:g} s" if fault.for_ms else ""
        event = f", on {fault.on}" if fault.on else ""
        note = FAULTS[fault.kind].text.replace("`amount`", str(fault.amount))
        if begin <= end_ns:
            text = f"{fault.kind}: {' and '.join(fault.target)}{length}{event}"
            yield Moment(begin, "fault", text, fault.target, note, min(until, end_ns))
        if FAULTS[fault.kind].layer != "process" and begin < until < end_ns:
            yield Moment(until, "end", f"{fault.kind} ends: {' and '.join(fault.target)}", fault.target)


def _changes(states: Iterable[LogState], started: Sequence[tuple[int, str]]) -> Iterator[Moment]:
    """New leaders, and records that a broker no longer has."""
    known: dict[tuple[str, str], LogState] = {}
    last_epochs: dict[str, int] = {}
    for state in states:
        place = state.broker, state.log
        before = known.get(place)
        known[place] = state
        again = before is not None and any(
            name == state.broker and before.time_ns < time <= state.time_ns for time, name in started
        )
        if state.leads and (before is None or again or not before.leads or before.epoch < state.epoch):
            if state.log == METADATA:
                text = f"{state.broker} is the active controller in epoch {state.epoch}"
                yield Moment(state.time_ns, "leader", text, (state.broker,))
            else:
                text = f"{state.broker} leads {state.log} in epoch {state.epoch}"
                last_epoch = last_epochs.get(state.log, state.epoch)
                last_epochs[state.log] = max(last_epoch, state.epoch)
                note = _explain_jump(last_epoch, state.epoch)
                yield Moment(state.time_ns, "leader", text, (state.broker,), note, log=state.log)
        if before is not None and state.end < before.end:
            first, last = state.end, before.end - 1
            what = f"offset {first}" if first == last else f"offsets {first}–{last}"
            text = f"{state.broker} no longer has {what} of {state.log}"
            yield Moment(state.time_ns, "lost", text, (state.broker,), log=state.log)


def _explain_jump(last_epoch: int, epoch: int) -> str:
    """Say why the epoch of a leader is so far above that of the last one. Ordinary elections need no explanation."""
    jump = f"each leader needs a new epoch number, so it jumps from {last_epoch}"
    if epoch - last_epoch >= recovery.SKIPPED_EPOCHS:
        return f"{jump} past any that the lost metadata may have used"
    if epoch - last_epoch > elections_by_logs.SKIPPED_EPOCHS:
        return f"{jump} past any that an absent replica may have used"
    return ""


def _operations(history: History, result: Result, clients: Sequence[str]) -> Iterator[Moment]:
    """The operations that show the violation."""
    cause = result.verdict.cause
    witness = set(result.verdict.witness)
    for operation in pair(history):
        if operation.index in witness and operation.completed is not None:
            client = clients[operation.invoked.process]
            text = f"{client}: {operation_text(operation, key=None if cause is None else cause.key)}"
            failed = " (its transaction was aborted)" if operation.invoked.f == "txn" else " (failed)"
            text += {"ok": "", "fail": failed, "info": " (result unknown)"}[operation.type]
            yield Moment(
                operation.completed.time or 0, "operation", text, (client,), "this operation shows the violation"
            )


def _violation(result: Result, end_ns: int) -> Iterator[Moment]:
    if result.verdict.cause is not None:
        time_ns, places = result.seen or (end_ns, ())
        yield Moment(min(time_ns, end_ns), "violated", result.verdict.cause.text, places)


# messages


def _shown(log: str, messages: Sequence[tuple[Message, list[Said]]], moments: Sequence[int]) -> dict[int, int]:
    """The messages about a log that are near a moment. Repeated ones are counted and shown once."""
    found: dict[int, int] = {}

    def weight(position: int) -> int:
        message, parts = messages[position]
        least = max((part.weight for part in parts if part.log == log), default=-1)
        return NOTABLE if least >= ROUTINE and message.lost else least

    def interval(position: int) -> int:
        return sum(time <= messages[position][0].sent_ns for time in moments)

    about = [position for position in range(len(messages)) if weight(position) >= DATA]
    for _, group in groupby(about, interval):
        counted: dict[tuple[str, ...], list[int]] = {}
        for position in group:
            message, parts = messages[position]
            text = next(part.text for part in parts if part.log == log)
            counted.setdefault((message.source, message.target, api_of(message), text), []).append(position)
        first = [positions[0] for positions in counted.values()]
        notable = [position for position in first if weight(position) == NOTABLE]
        for position in {*first[:NEAR], *first[-NEAR:], *notable[: 2 * NEAR]}:
            found[position] = 0
        for positions in counted.values():
            if positions[0] in found:
                found[positions[0]] = len(positions)
    return dict(sorted(found.items()))


def _delay(message: Message) -> int:
    """The microseconds until it arrived. -1 if it is lost, and -2 if it is still under way at the end."""
    if message.arrived_ns is None:
        return -1 if message.lost else -2
    return message.arrived_ns // MICROSECOND - message.sent_ns // MICROSECOND


def as_json(scene: PageContent) -> dict[str, Any]:
    """The scene for the script of the page. Times are in microseconds; names are positions in lists."""
    column = {name: number for number, name in enumerate(scene.columns)}
    log = {name: number for number, name in enumerate(scene.logs)}
    apis = sorted({api_of(message) for message, _ in scene.messages})

    def micros(time_ns: int | None) -> int:
        return -1 if time_ns is None else time_ns // MICROSECOND

    return {
        "end": micros(scene.end_ns),
        "columns": scene.columns,
        "brokers": [column[name] for name in scene.brokers],
        "logs": scene.logs,
        "focus": log[scene.focus],
        "apis": apis,
        "moments": [
            {
                "time": micros(one.time_ns),
                "kind": one.kind,
                "text": one.text,
                "note": one.note,
                "places": [column[name] for name in one.places if name in column],
                "until": micros(one.until_ns),
                "log": -1 if one.log is None else log[one.log],
            }
            for one in scene.moments
        ],
        "messages": [
            [
                micros(message.sent_ns),
                _delay(message),
                column[message.source],
                column[message.target],
                apis.index(api_of(message)),
                int(not message.pipe.to_listener),
                [
                    [log[part.log], part.text, scene.shown[part.log].get(position, 0 if part.weight else -1)]
                    for part in parts
                ],
            ]
            for position, (message, parts) in enumerate(scene.messages)
        ],
        "states": [
            [
                micros(one.time_ns), column[one.broker], log[one.log], int(one.leads), one.epoch,
                one.start, one.end, one.high_watermark, one.epochs,
            ]
            for one in scene.states
        ],
        "down": [[column[name], micros(begin), micros(until)] for name, begin, until in scene.down],
    }  # fmt: skip
