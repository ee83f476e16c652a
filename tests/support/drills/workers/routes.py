"""The drills of the routes. A regular expression decides where each record belongs.

After each transaction, the targets have exactly the records whose offsets are committed: each once, unchanged and in the order of its key.
A record that a target refuses becomes a dead letter, and reaches no target. The worker creates a missing target.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from support.drills.expecting import expect
from support.drills.workers.delays import DELIVER_AT, DUE, WAIT
from support.drills.workers.hosts import DEAD, SOURCE, Headers, WorkerDrill
from support.drills.workers.kafka import GROUP, PARTITIONS, Kafka
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.worker import Message, Worker
from tautolog.worker.delay.delays import with_original_offsets
from tautolog.worker.errors import UsageError
from tautolog.worker.handling.steps import through
from tautolog.worker.message import NULL, Origin, Outbox
from tautolog.worker.routes.copying import worker_for
from tautolog.worker.routes.file import parse
from tautolog.worker.routes.rules import Router

_TARGETS: Final = ("left", "right", "both")
_MOST_BYTES: Final = 1000
"""The limit of the last target."""


def _text(stream: Stream, words: str) -> str:
    return ".".join(stream.pick([*words, *words, ""]) for _ in range(stream.pick([0, 1, 2, 2, 3, 4])))


def _route(stream: Stream) -> dict[str, Any]:
    route: dict[str, Any] = {"from": SOURCE, "to": stream.some(_TARGETS, 500_000)}
    conditions = {
        "key": _text(stream, "ab"),
        "key_pattern": _text(stream, "ab*##"),
        "headers": {stream.pick("xy"): _text(stream, "a")},
        "header_patterns": {name: _text(stream, "a*##") for name in stream.pick(["x", "y", "xy"])},
    }
    if names := stream.some(list(conditions), 400_000):
        return (
            route | {name: conditions[name] for name in names} | stream.pick([{}, {"match": "all"}, {"match": "any"}])
        )
    return route | {stream.pick(["otherwise", "otherwise", "everything"]): True}


def _record(stream: Stream) -> tuple[bytes | None, Headers]:
    values = [None if stream.below(6) == 0 else _text(stream, words).encode() for words in ("ab", "a", "ab", "a")]
    return values[0], stream.some(list(zip("xyx", values[1:], strict=True)), 600_000)


def _fits(pattern: str, value: bytes | None) -> bool:
    """Each word gets a dot before it, so that the empty text has no word."""
    parts = {"#": r"(\.[^.]*)*", "*": r"\.[^.]*"}
    expression = "".join(parts.get(word, rf"\.{word}") for word in (pattern.split(".") if pattern else ()))
    return value is not None and re.fullmatch(expression, f".{value.decode()}" if value else "") is not None


def _targets(routes: list[dict[str, Any]], key: bytes | None, headers: Headers) -> list[str] | None:
    """The sorted targets, or None if no route takes the record."""
    taking, last = [], dict(headers)
    for route in (one for one in routes if "otherwise" not in one):
        holds = [route["key"].encode() == (key or b"")] if "key" in route else []
        holds += [_fits(route["key_pattern"], key or b"")] if "key_pattern" in route else []
        holds += [last.get(name) == value.encode() for name, value in route.get("headers", {}).items()]
        holds += [_fits(pattern, last.get(name)) for name, pattern in route.get("header_patterns", {}).items()]
        taking += [route] * (any(holds) if route.get("match") == "any" else all(holds))
    taking = taking or [one for one in routes if "otherwise" in one]
    return sorted({target for route in taking for target in route["to"]}) if taking else None


def drill_route_rules(stream: Stream) -> None:
    """Only the rules, for many more records."""
    _refuse_files(stream)
    records = [_record(stream) for _ in range(22)]
    records += [(b"a" * 300 + end, []) for end in (b".a", b".b")]  # too long for the router to remember
    for _ in range(5):
        routes = [_route(stream) for _ in range(stream.between(1, 3))]
        router = Router(parse({"group": GROUP, "route": list(map(_with_dotted_names, routes))}).routes)
        for key, headers in records:
            pairs: Any = tuple((f"event.kind.{name}", value) for name, value in headers)
            targets = router.targets(Message(SOURCE, 0, 0, key, b"", pairs, 0))
            if (found := None if targets is None else sorted(targets)) != (wanted := _targets(routes, key, headers)):
                what = f"the list of the targets for the key {key!r} and the headers {headers}, by the routes {routes},"
                expect(what, found, wanted, Guarantee.ROUTES)
    _copy_without_kafka(stream)


def _with_dotted_names(route: dict[str, Any]) -> dict[str, Any]:
    """TOML makes tables of the parts of a name."""
    return {name: {"event": {"kind": one}} if isinstance(one, dict) else one for name, one in route.items()}


def _refuse_files(stream: Stream) -> None:
    """A file is valid unless its last route could copy a record for ever, or into a topic of the brokers or of the delays."""
    chain = [(SOURCE, "left"), (SOURCE, "both"), ("left", "right")]
    wrong = [
        ("right", SOURCE),
        ("both", "both"),
        (DEAD, "left"),
        ("left", WAIT),
        (DUE, "left"),
        ("left", "__consumer_offsets"),
    ]
    for last in [("both", "right"), *stream.some(wrong, 400_000)]:
        routes = [{"from": source, "to": ["audit", target], "key": "a"} for source, target in [*chain, last]]
        is_valid = False
        with suppress(UsageError):
            is_valid = bool(parse({"group": GROUP, "route": routes}))
        expect(f"whether the route {last} may follow {chain}", is_valid, last not in wrong, Guarantee.ROUTES)


def _copy_without_kafka(stream: Stream) -> None:
    """Each source has its own routes. A copy keeps what is null or empty, and names the one message that a refusal concerns."""
    routes: list[object] = [{"from": source, "to": f"{source}-copy", "key": ""} for source in (SOURCE, "refunds")]
    routes.append({"from": SOURCE, "to": [], "otherwise": True})  # it drops a record on purpose
    subscription, outbox = worker_for(parse({"group": GROUP, "route": routes})).subscriptions[SOURCE], Outbox()
    messages, wanted = [], []
    for offset in range(3):
        key, value, timestamp = stream.pick([None, b""]), stream.pick([None, b""]), stream.pick([-1, 0, 5])
        messages.append(message := Message(SOURCE, 0, offset, key, value, (("\udcff", b""),), timestamp))
        message.transaction, message.origin = outbox, stream.pick([None, None, Origin("id", 9)])
        kept_ms = None if message.origin or timestamp < 0 else timestamp
        wanted.append((f"{SOURCE}-copy", [offset], key, value is None, kept_ms, [("\\xff", b"")]))
    messages.append(Message(SOURCE, 0, 3, b"dropped"))
    handler: Any = subscription.handler
    list(
        through([*subscription.outer, with_original_offsets], messages, lambda: handler(messages)).__await__()
    )  # it never waits
    found = [
        (topic, [*batch], one["key"], one["value"] is NULL, one["timestamp_ms"], one["headers"])
        for topic, one, batch, _ in outbox.records
    ]
    expect("the offsets after the handler", [one.offset for one in messages], [0, 1, 2, 3], Guarantee.ROUTES)
    expect("the list of the copies", found, wanted, Guarantee.ROUTES)


class RouteDrill(WorkerDrill):
    """One drill."""

    guarantee = Guarantee.ROUTES

    def __init__(self, stream: Stream, kafka: Callable[[int], Kafka]) -> None:
        self.has_faults = stream.pick([True, False, True])
        super().__init__(stream, kafka)
        self._routes = [_route(stream) for _ in range(3)]
        self._routes.append({"from": SOURCE, "to": list(_TARGETS[1:]), "key_pattern": "#.a.#"})
        self._due_ms: dict[int, int] = {}
        self._wanted: dict[int, list[str]] = {}

    def worker(self) -> Worker:
        """See `WorkerDrill.worker`."""
        return worker_for(parse({"group": GROUP, "route": self._routes}), **self.settings)

    def script(self) -> None:
        """See `WorkerDrill.script`."""
        stream = self.stream
        self.kafka.create(_TARGETS[-1], {"max.message.bytes": str(_MOST_BYTES)})
        for _ in range(1 + self.has_faults * stream.below(2)):
            self.start()
        for _ in range(3):
            for _ in range(stream.between(4, 8)):
                (key, headers), number = _record(stream), len(self.sent)
                targets = _targets(self._routes, key, headers)
                padding = _MOST_BYTES * (stream.below(20) == 0)
                self._wanted[number] = [DEAD] if targets is None or (padding and _TARGETS[-1] in targets) else targets
                if stream.below(5) == 0:
                    self._due_ms[number] = self.wall_ms + stream.below(1500)
                    headers.append((DELIVER_AT, b"%d" % self._due_ms[number]))
                self.send(len(key or b"") % PARTITIONS, key, headers, padding)
            if self.has_faults and stream.below(3):
                self.strike([*_TARGETS, DEAD])
            self.pass_time(stream.below(400))
        self.wait(self._missing, 4000)
        self.pass_time(700)

    def _copies(self) -> dict[int, list[str]]:
        found: dict[int, list[str]] = {number: [] for number in self._wanted}
        for topic in sorted([*_TARGETS, DEAD]):
            for record in self.kafka.records(topic):
                found[int(record.value or b"")].append(topic)
        return found

    def _missing(self) -> list[str]:
        return [
            f"record {one} is in {its}, and not in {self._wanted[one]}"
            for one, its in self._copies().items()
            if its != self._wanted[one]
        ]

    def look(self) -> None:
        """See `WorkerDrill.look`."""
        finished = self.finished()
        for number, topics in self._copies().items():
            if topics or (number in finished and number not in self._due_ms):
                self.expect(f"the list of the topics with record {number}", topics, self._wanted[number])
            if topics and number in self.sent and number not in finished:
                self.broken(f"record {number} is copied, but its offset is not committed with it")
        for topic in _TARGETS:
            last: dict[bytes | None, int] = {}
            for copy in self.kafka.records(topic):
                number = int(copy.value or b"")
                record = self.sent[number][1]
                self.expect(f"the copy of record {number}", copy[2:], record[2:])
                if number in self._due_ms:
                    if copy.timestamp < self._due_ms[number]:
                        self.broken(f"record {number} is copied before its time, or keeps its old timestamp")
                    continue
                self.expect(f"the timestamp of the copy of record {number}", copy.timestamp, record.timestamp)
                if copy.key is not None and last.get(copy.key, -1) > number:
                    self.broken(f"record {number} is copied after record {last[copy.key]} of its key")
                last[copy.key] = number
