"""Times the commands beside kcat: `python -m benchmarks.commands [--publish]`. It needs Linux and kcat.

It installs Tautolog with a plain `pip install` into a new environment, because a library of the developers could hide
a slow path. Only the last row gets the extra `schemas`. The records are orders of about 250 bytes as JSON.

A figure is CPU seconds, with the start of the process. They are those of the console in `search`, of the broker in
`compaction`, and otherwise of the command without the broker. Each row checks that its records have arrived.
"""

from __future__ import annotations

import io
import itertools
import json
import os
import platform
import random
import resource
import shlex
import shutil
import statistics
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from functools import cache, cached_property, partial
from pathlib import Path
from typing import NamedTuple

import fastavro
from confluent_kafka import Producer

from benchmarks.framework import OURS, CommandLine, Row, Table, positive, scratch
from benchmarks.metrics import cpu_ns
from tautolog.client import positions
from tautolog.client.admin.configs import change_topic
from tautolog.client.admin.topics import create_topic
from tautolog.client.cluster import Cluster
from tautolog.client.link import CHANGE_MS, connect
from tautolog.local.ports import free_port
from tautolog.local.served import Served

ROOT = Path(__file__).parents[1]
PAGE = ROOT / "docs/explanation/benchmarks.md"
BEGIN, END = "<!-- commands -->\n", "<!-- end of commands -->"
PEER = "peer"
TIMEOUT_SECONDS = 300
ITEM = {
    "type": "record",
    "name": "Item",
    "fields": [{"name": "sku", "type": "string"}, {"name": "count", "type": "int"}],
}
TYPES = {"id": "long", "customer": "string", "amount": "double", "currency": "string", "note": "string"}
FIELDS = TYPES | {"items": {"type": "array", "items": ITEM}}
SCHEMA = {"type": "record", "name": "Order", "fields": [{"name": name, "type": FIELDS[name]} for name in FIELDS]}
AVRO_LOOP = """
import io, json, sys, confluent_kafka, fastavro
bootstrap, topic, count, schema = sys.argv[1:]
schema, left = fastavro.parse_schema(json.loads(schema)), int(count)
consumer = confluent_kafka.Consumer({"bootstrap.servers": bootstrap, "group.id": "unused"})
consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
while left:
    for message in consumer.consume(min(left, 1000), 1):
        left -= 1
        sys.stdout.write(json.dumps(fastavro.schemaless_reader(io.BytesIO(message.value()[5:]), schema)) + "\\n")
"""


@cache
def order(number: int) -> dict:
    chance = random.Random(number)
    return {
        "id": number,
        "customer": f"customer-{chance.randrange(100_000)}",
        "amount": chance.randrange(100_000) / 100,
        "currency": "EUR",
        "note": chance.randbytes(32).hex(),
        "items": [{"sku": f"sku-{chance.randrange(9999)}", "count": chance.randrange(1, 9)} for _ in range(3)],
    }


def orders(count: int) -> Iterable[dict]:
    """They repeat after a while, because drawing them would take most of the benchmark's time."""
    return (order(number % 20_000) for number in range(count))


def post(url: str, body: object) -> dict:
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS) as response:
        return json.load(response)


class Bench:
    """An installation of Tautolog, its broker, and the inputs that several rows share."""

    def __init__(self, folder: Path, environment: Path | None, stack: ExitStack) -> None:
        self.folder = folder
        self._installs = environment is None
        self._environment = (environment or folder / "venv").absolute()
        self._stack = stack
        self._names = (f"t{number}" for number in itertools.count())
        self._made: dict[object, str] = {}
        if self._installs:
            subprocess.run([sys.executable, "-m", "venv", self._environment], check=True)
        self.install("")
        self.program = str(self._environment / "bin/tautolog")
        self.registry = f"127.0.0.1:{free_port()}"
        settings = {"log.cleaner.backoff.ms": 100, "log.initial.task.delay.ms": 0}
        arguments = ("--registry", self.registry)
        self.broker = stack.enter_context(Served(folder, settings, arguments=arguments, program=[self.program]))
        self.link = stack.enter_context(connect(Cluster(self.broker.bootstrap, {}), CHANGE_MS))

    def install(self, extras: str) -> None:
        if self._installs:
            pip = [self._environment / "bin/python", "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
            subprocess.run([*pip, "--constraint", ROOT / "requirements.lock", f"{ROOT}{extras}"], check=True)

    def once(self, key: object, make: Callable[[], str]) -> str:
        if key not in self._made:
            self._made[key] = make()
        return self._made[key]

    def name(self) -> str:
        return next(self._names)

    def topic(self, records: Iterable[dict] = (), partitions: int = 1, name: str | None = None) -> str:
        """Create a topic with these records, which are arguments of librdkafka's `produce`."""
        name = name or self.name()
        create_topic(self.link, name, partitions, 1, {})
        self.fill(name, records)
        return name

    def fill(self, topic: str, records: Iterable[dict]) -> None:
        config = {"bootstrap.servers": self.broker.bootstrap, "queue.buffering.max.messages": 0, "log_level": 0}
        producer = Producer(config)
        for record in records:
            producer.produce(topic, **record)
        assert producer.flush(TIMEOUT_SECONDS) == 0

    def orders(self, count: int, partitions: int = 1) -> str:
        """A topic that no row changes."""
        return self.once(("orders", count, partitions), lambda: self.topic(keyed(count), partitions))

    def file(self, key: object, lines: Iterable[object]) -> str:
        def write() -> str:
            name = self.name()
            (self.folder / name).write_text("".join(f"{json.dumps(line)}\n" for line in lines), "utf-8")
            return name

        return self.once(key, write)

    def run(self, line: str) -> float:
        """Return the CPU seconds of a line of the shell, in which `tautolog` and `kcat` reach the broker."""
        bootstrap = self.broker.bootstrap
        line = line.replace("kcat ", f"kcat -q -b {bootstrap} ")
        variables = os.environ | {"TAUTOLOG_BOOTSTRAP": bootstrap}
        variables["PATH"] = f"{self._environment / 'bin'}{os.pathsep}{variables['PATH']}"
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        with (self.folder / "output").open("wb") as output:
            command = ["bash", "-o", "pipefail", "-c", line]
            subprocess.run(command, cwd=self.folder, env=variables, stdout=output, timeout=TIMEOUT_SECONDS, check=True)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime

    def printing(self, line: str, count: int) -> float:
        seconds = self.run(line)
        assert (self.folder / "output").read_bytes().count(b"\n") == count, line
        return seconds

    def writing(self, line: str, topic: str, count: int) -> float:
        seconds = self.run(line)
        _, ends = positions.bounds(self.link, positions.partitions_of(self.link, topic))
        assert sum(ends.values()) == count, line
        return seconds

    @cached_property
    def console(self) -> tuple[subprocess.Popen, str]:
        address = f"127.0.0.1:{free_port()}"
        command = [self.program, "console", "--listen", address, "--bootstrap", self.broker.bootstrap]
        process = self._stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        self._stack.callback(process.terminate)
        process.stdout.readline()
        return process, f"http://{address}"


def keyed(count: int) -> Iterable[dict]:
    return ({"key": order["customer"], "value": json.dumps(order)} for order in orders(count))


def produce(bench: Bench, count: int, *, ours: bool) -> float:
    file = bench.file(("lines", count), orders(count))
    topic = bench.topic(partitions=4)
    return bench.writing(f"tautolog produce {topic} < {file}" if ours else f"kcat -P -t {topic} < {file}", topic, count)


def produce_json(bench: Bench, count: int, *, ours: bool) -> float | None:
    if not ours:
        return None
    file = bench.file(("objects", count), ({"key": order["customer"], "value": order} for order in orders(count)))
    topic = bench.topic(partitions=4)
    return bench.writing(f"tautolog produce {topic} --json < {file}", topic, count)


def consume(bench: Bench, count: int, *, ours: bool) -> float:
    topic = bench.orders(count)
    return bench.printing(f"tautolog consume {topic}" if ours else f"kcat -C -e -t {topic}", count)


def consume_json(bench: Bench, count: int, *, ours: bool) -> float:
    topic = bench.orders(count)
    return bench.printing(f"tautolog consume {topic} --json" if ours else f"kcat -C -e -J -t {topic}", count)


def backup(bench: Bench, count: int, *, ours: bool) -> float:
    topic, file = bench.orders(count), bench.name()
    seconds = bench.run(f"tautolog backup {topic} {file}" if ours else f"kcat -C -e -J -t {topic} | gzip -3 > {file}")
    bench.printing(f"gzip -dc < {file}", count + 2 if ours else count)
    return seconds


def restore(bench: Bench, count: int, *, ours: bool) -> float:
    def save() -> str:
        source, file = bench.orders(count), bench.name()
        bench.run(f"tautolog backup {source} {file}" if ours else f"kcat -C -e -K '|' -t {source} | gzip -3 > {file}")
        return file

    file = bench.once(("saved", count, ours), save)
    topic = bench.name() if ours else bench.topic()
    line = f"tautolog restore {file} --topic {topic}" if ours else f"gzip -dc < {file} | kcat -P -K '|' -t {topic}"
    return bench.writing(line, topic, count)


def dead_letters(bench: Bench, source: str, count: int) -> str:
    about = {"topic": source, "partition": "0", "group": "shop", "delivery.count": "6", "message": "ValueError: no"}
    letters = (
        record | {"headers": {f"__dlq.errors.{name}": text for name, text in (about | {"offset": str(offset)}).items()}}
        for offset, record in enumerate(keyed(count))
    )
    return bench.topic(letters, name=f"{source}.dead")


def list_letters(bench: Bench, count: int, *, ours: bool, as_json: bool = False) -> float:
    dead = bench.once(("letters", count), lambda: dead_letters(bench, bench.name(), count))
    if ours:
        return bench.printing(f"tautolog dead-letters list {dead}" + (" --json" if as_json else ""), count)
    return bench.printing(f"kcat -C -e -t {dead} " + ("-J" if as_json else r"-f '%p\t%o\t%k\t%h\n'"), count)


def redrive(bench: Bench, count: int, *, ours: bool) -> float:
    source = bench.topic(keyed(count))
    dead = dead_letters(bench, source, count)
    line = f"kcat -C -e -K '|' -t {dead} | kcat -P -K '|' -t {source}"
    return bench.writing(f"tautolog dead-letters redrive {dead} --all 2> errors" if ours else line, source, 2 * count)


def search(bench: Bench, count: int, *, ours: bool) -> float:
    topic, text = bench.orders(count, partitions=4), '"id": 7,'
    expected = sum(order["id"] == 7 for order in orders(count))
    if not ours:
        return bench.printing(f"kcat -C -e -t {topic} | grep -F '{text}'", expected)
    process, url = bench.console
    before, left, matches = cpu_ns(process), None, 0
    while left != []:
        page = post(f"{url}/api/records", {"topic": topic, "text": text, "start": "earliest", "left": left})
        left = page["left"]
        matches += len(page["records"])
    assert matches == expected
    return (cpu_ns(process) - before) / 1e9


def compaction(bench: Bench, count: int, *, ours: bool) -> float | None:
    """Each key has about four values."""
    if not ours:
        return None
    chance = random.Random(0)
    topic = bench.topic(record | {"key": b"%d" % chance.randrange(count // 4)} for record in keyed(count))
    (first,) = bench.broker.data.glob(f"{topic}-0*/{0:020}.log")
    size = first.stat().st_size
    change_topic(bench.link, topic, {"segment.ms": "1"})
    bench.fill(topic, keyed(1))  # it begins a new segment, and the cleaner takes only the earlier ones
    before, deadline = cpu_ns(bench.broker), time.monotonic() + TIMEOUT_SECONDS
    change_topic(bench.link, topic, {"cleanup.policy": "compact"})
    while time.monotonic() < deadline:
        with suppress(FileNotFoundError):  # the broker is replacing it
            if first.stat().st_size < size / 2:
                return (cpu_ns(bench.broker) - before) / 1e9
        time.sleep(0.02)
    raise TimeoutError("the topic was not compacted")


def consume_avro(bench: Bench, count: int, *, ours: bool) -> float:
    def fill() -> str:
        bench.install("[schemas]")
        registered = post(f"http://{bench.registry}/subjects/orders-value/versions", {"schema": json.dumps(SCHEMA)})
        schema = fastavro.parse_schema(SCHEMA)

        def encoded(order: dict) -> bytes:
            fastavro.schemaless_writer(out := io.BytesIO(), schema, order)
            return b"\0" + registered["id"].to_bytes(4) + out.getvalue()

        return bench.topic({"value": encoded(order)} for order in orders(count))

    topic = bench.once(("avro", count), fill)
    loop = shlex.join([sys.executable, "-c", AVRO_LOOP, bench.broker.bootstrap, topic, str(count), json.dumps(SCHEMA)])
    line = f"tautolog consume {topic} --json --schema-registry http://{bench.registry}"
    return bench.printing(line if ours else loop, count)


class Load(NamedTuple):
    """`share` is the number of its records for each one of `--sizes`."""

    title: str
    peer: str
    measure: Callable[..., float | None]
    share: float = 1


LOADS = {
    "produce": Load("`produce`", "kcat", produce),
    "produce-json": Load("`produce --json`", "", produce_json),
    "consume": Load("`consume`", "kcat", consume),
    "consume-json": Load("`consume --json`", "`kcat -J`", consume_json),
    "backup": Load("`backup`", "`kcat -J`, gzip", backup),
    "restore": Load("`restore`", "gzip, kcat", restore),
    "letters": Load("`dead-letters list`", "kcat with headers", list_letters, 0.5),
    "letters-json": Load("`dead-letters list --json`", "`kcat -J`", partial(list_letters, as_json=True), 0.5),
    "redrive": Load("`dead-letters redrive`", "kcat twice", redrive, 0.25),
    "search": Load("the console's search", "kcat, grep", search, 2.5),
    "compaction": Load("compaction in the broker", "", compaction, 2.5),
    "avro": Load("`consume --json` of Avro", "confluent-kafka, fastavro", consume_avro),
}


def publish(lines: list[tuple[Load, int, dict[str, list[float]]]], rounds: int) -> None:
    """Write the table of the docs: a row for each load, with the figures of all sizes in each cell."""
    text = ["| command | records | Tautolog, CPU seconds | peer | peer, CPU seconds |", "|---|---|---|---|---|"]
    for load, group in itertools.groupby(lines, lambda line: line[0]):
        sizes = list(group)
        counts = "; ".join(f"{count:,}" for _, count, _ in sizes)
        ours, peer = (
            "; ".join(f"{statistics.median(figures[column]):.2f}" for _, _, figures in sizes if figures[column])
            for column in (OURS, PEER)
        )
        text.append(f"| {load.title} | {counts} | {ours} | {load.peer} | {peer} |")
    machine = f"{os.cpu_count()} cores, Python {platform.python_version()}"
    text += ["", f"Measured on {time.strftime('%Y-%m-%d')} with {machine} and `--rounds {rounds}`."]
    page = PAGE.read_text("utf-8")
    table = "\n".join(text)
    PAGE.write_text(f"{page[: page.index(BEGIN)]}{BEGIN}\n{table}\n\n{page[page.index(END) :]}", "utf-8")


def main() -> None:
    parser = CommandLine("benchmarks.commands", __doc__, rounds=1)
    parser.add_argument(
        "--sizes", nargs="+", type=positive(int), default=[1000, 200_000], metavar="N", help="records (1000 200000)"
    )
    parser.add_argument(
        "--environment", type=Path, metavar="DIR", help="time this virtual environment; install nothing"
    )
    parser.add_argument("--publish", action="store_true", help=f"write the table into {PAGE.relative_to(ROOT)}")
    options = parser.parse_args()
    if options.publish and (options.only or options.environment):
        parser.error("--publish needs all rows and a plain installation: leave out --only and --environment")
    if min(options.sizes) < 20:
        parser.error("--sizes: the loads need at least 20 records")
    if shutil.which("kcat") is None:
        parser.error("kcat is not installed")
    rows = parser.choose([Row({name: load.title}, load.measure) for name, load in LOADS.items()], options.only)
    table = Table(options, (OURS, PEER), (PEER,))
    lines = []
    with scratch() as folder, ExitStack() as stack:
        bench = Bench(folder, options.environment, stack)
        for row, size in itertools.product(rows, options.sizes):
            (name,) = row.titles
            load = LOADS[name]
            count = int(size * load.share)
            figures: dict[str, list[float]] = {OURS: [], PEER: []}
            for _, column in itertools.product(range(options.rounds), figures):
                if (seconds := load.measure(bench, count, ours=column == OURS)) is not None:
                    figures[column].append(seconds)
            table.add(f"{name}-{size}", f"{name}, {count:,} records, CPU seconds", figures)
            lines.append((load, count, figures))
    if options.publish:
        publish(lines, options.rounds)


if __name__ == "__main__":
    main()
