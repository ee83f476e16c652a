"""Records what Apache Kafka responds in the examples of `test-broker --compare`, and plays that back without Java.

`python -m conformance.recorded_comparison [FILE…]` (in `tests/`) writes `compared/` anew. It draws new examples with
the current generator, and keeps one for each listed behaviour or bug of Kafka. For a new entry of that list, give it
the `.json` file of the finding.

A recording has the requests in symbols, and each last response with Kafka's own names, ids and bytes. So a replay runs
today's reference, normal form and list of allowed differences, and needs no generator.
"""

from __future__ import annotations

import gzip
import json
import sys
import tempfile
from collections.abc import Collection, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import attrs

from support.servers import apache_kafka
from tautolog.testing import ExternalKafka
from tautolog.testing.conformance.compare import report
from tautolog.testing.conformance.compare import script as scripts
from tautolog.testing.conformance.compare.allowed import Status
from tautolog.testing.conformance.compare.cleaning import Cleaning
from tautolog.testing.conformance.compare.differences import Kind
from tautolog.testing.conformance.compare.drawing.choices import Chooser
from tautolog.testing.conformance.compare.drawing.themes import APIS
from tautolog.testing.conformance.compare.playing import Pace, Played, Player
from tautolog.testing.conformance.compare.requests import Request, Values
from tautolog.testing.conformance.compare.script import Script
from tautolog.testing.conformance.compare.sides.client import Client, Layout, Pending
from tautolog.testing.conformance.compare.sides.offer import Offer, discover
from tautolog.testing.conformance.compare.sides.sockets import SocketBrokers

FOLDER = Path(__file__).parent / "compared"
PACES = (Pace(pause=0.04, retries=4, response=8), Pace(pause=0.2, retries=8, response=8))
"""An example with an unlisted failure is played again, because it may have met a race."""


class Target(NamedTuple):
    """A cluster of Apache Kafka, and how many of its responses to drawn requests are recorded."""

    version: str
    brokers: int
    requests: int

    def __str__(self) -> str:
        return f"kafka-{self.version}-with-{self.brokers}"

    @property
    def path(self) -> Path:
        """The first line has the cluster, and each further one an example."""
        return FOLDER / f"{self}.jsonl.gz"


TARGETS = (Target("4.4.0", 1, 5000), Target("3.9.1", 3, 1000), Target("3.9.1", 1, 500))


def failures(played: Played) -> list[str]:
    """The differences that would fail a run."""
    unlisted = [seen for seen in played.observations if not seen.allowed and seen.difference.kind != Kind.MINOR]
    return [f"exchange {seen.exchange}: {seen.difference.name}" for seen in unlisted]


def listed(played: Played) -> list[list[Any]]:
    """The exchanges in which Tautolog is meant to differ from Kafka, each with the name of its entry."""
    entries = [(seen.exchange, seen.allowed) for seen in played.observations if seen.allowed]
    return sorted(map(list, {(index, entry.name) for index, entry in entries if entry.status != Status.LEGAL}))


def read(target: Target) -> tuple[Values, list[Values]]:
    """The cluster and the examples of a recording."""
    with gzip.open(target.path, "rt", encoding="utf-8") as file:
        cluster, *examples = (json.loads(line, object_hook=_with_bytes) for line in file)
    return cluster, examples


def replay(cluster: Values, example: Values) -> Played:
    """Compare today's reference with the recorded responses."""
    script = scripts.rehearse(Offer(**cluster["offer"]), _requests(example))
    layout = Layout({node_id: (host, port) for node_id, host, port in cluster["addresses"]})
    client = _RecordedClient(example, layout)
    player = Player(script, client, Pace(pause=0, retries=0, response=1), (), lambda: client.is_over)
    player.run()
    return player.played


def _requests(example: Values) -> list[Request]:
    return list(map(Request.from_json, example["requests"]))


def _with_bytes(value: Values) -> Any:
    return bytes.fromhex(value["hex"]) if value.keys() == {"hex"} else value


class _RecordedSide(NamedTuple):
    prefix: str
    began_ms: int

    def pause(self, _: float) -> None:
        """A recording need not wait."""

    def wall_ms(self) -> int:
        return self.began_ms

    def new_prefix(self) -> str:
        return self.prefix


class _RecordedClient(Client):
    """Gives each response as soon as as many requests have been sent as in the recorded run."""

    def __init__(self, example: Values, layout: Layout) -> None:
        super().__init__(_RecordedSide(example["prefix"], example["began_ms"]), layout)
        self._exchanges = example["exchanges"]
        self.is_over = False
        """Whether the recorded run had ended before the last request."""

    def send(self, request: Request, node_id: int | None = None) -> Pending:
        self.symbols.resolve(request.values)  # this names the ids that no broker has given
        self.is_over = self.sent >= len(self._exchanges) or self._exchanges[self.sent]["api"] != request.api
        self.sent += 1
        return Pending(request, node_id, None, self.sent - 1)

    def receive(self, pending: Pending, _: float) -> Values | None:
        exchange = {} if self.is_over else self._exchanges[pending.correlation_id]
        return exchange["response"] if exchange.get("after", self.sent) < self.sent else None

    def settle(self, _: Pending, raw: Values, *__: object) -> Values:
        return raw

    def await_config(self, *_: object) -> None:
        """The recorded run has waited."""


class _RecordingClient(Client):
    """Notes the last response to each request of a script, and the last request before it."""

    def __init__(self, brokers: SocketBrokers, layout: Layout, script: Script) -> None:
        began = _RecordedSide(brokers.new_prefix(), brokers.wall_ms())
        super().__init__(began, layout)
        self.brokers = brokers
        self.began = began
        self.exchanges: list[Values] = [{"api": exchange.request.api} for exchange in script.exchanges]
        self._script = script
        self.played: Played | None = None

    def learn(self, request: Request, raw: Values) -> None:
        super().learn(request, raw)
        sent = self._script.exchanges[: self.played.sent]
        index = max(index for index, other in enumerate(sent) if other.request is request)
        self.exchanges[index] |= {"after": len(sent) - 1, "response": raw}


def _record(brokers: SocketBrokers, offer: Offer, layout: Layout, script: Script) -> Values:
    for pace in PACES:
        client = _RecordingClient(brokers, layout, script)
        player = Player(script, client, pace, (), lambda: False)
        played = client.played = player.played
        player.run()
        client.close()
        cleaning = Cleaning(client, offer, [exchange.request for exchange in script.exchanges[: played.sent]])
        cleaning.end_transactions()
        cleaning.delete()
        client.close()
        if not failures(played):
            break
    return client.began._asdict() | {
        "requests": [attrs.asdict(request) for request in script.requests()],
        "exchanges": client.exchanges[: played.sent],
        "listed": listed(played),
        "failures": failures(played),
    }


def _drawn(offer: Offer, requests: int) -> Iterator[Script]:
    chooser = Chooser(0)
    while requests > 0:
        script = scripts.draw(offer, chooser)
        requests -= len(script.exchanges)
        yield scripts.rehearse(offer, script.requests())  # as a replay does


def _with_new_entries(examples: Iterable[Values], known: set[str]) -> Iterator[Values]:
    """The shortest examples that add an entry to the `known` ones."""
    for example in sorted(examples, key=lambda example: len(example["requests"])):
        if names := {name for _, name in example["listed"]} - known:
            known |= names
            yield example


def record(target: Target, address: str, added: Collection[list[Request]], known: set[str]) -> None:
    """Write the recording of a running cluster. `known` has the listed entries that other recordings show."""
    brokers = SocketBrokers(ExternalKafka(address))
    offer, layout = discover(brokers, APIS, {})
    earlier = read(target)[1] if target.path.exists() else []
    kept = [*map(_requests, _with_new_entries(earlier, set(known))), *added]
    with ThreadPoolExecutor(10) as pool:
        play = partial(pool.map, partial(_record, brokers, offer, layout))
        examples = list(play(_drawn(offer, target.requests)))
        known |= {name for example in examples for _, name in example["listed"]}
        # An example that was drawn for another number of brokers may send its requests to the wrong ones.
        repeated = play(scripts.rehearse(offer, requests) for requests in kept)
        examples += _with_new_entries([example for example in repeated if not example["failures"]], known)
    for example in examples:
        for failure in example.pop("failures"):
            print(f"unlisted, in the example {example['prefix']}: {failure}")  # noqa: T201  # a tool for the console
    addresses = [[node_id, *address] for node_id, address in layout.addresses.items()]
    lines = [{"offer": attrs.asdict(offer), "addresses": addresses}, *examples]
    text = "".join(json.dumps(line, default=lambda data: {"hex": data.hex()}) + "\n" for line in lines)
    target.path.write_bytes(gzip.compress(text.encode(), mtime=0))


def main() -> None:
    """Record all targets."""
    added = [report.read(Path(name).read_text(encoding="utf-8"))[1] for name in sys.argv[1:]]
    known: set[str] = set()
    for target in TARGETS:
        with (
            tempfile.TemporaryDirectory() as folder,
            apache_kafka.running(target.version, Path(folder), target.brokers, apache_kafka.FOR_COMPARISONS) as kafka,
        ):
            record(target, kafka.bootstrap, added, known)


if __name__ == "__main__":
    main()
