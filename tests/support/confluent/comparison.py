"""Runs sequences with the imitation and with librdkafka, and shrinks those in which the application sees a difference.

All sequences share one broker. They mostly wait, so many run side by side, each in a process of its own for the sake of its signals.

The real run reads most facts from librdkafka's debug log. But no fact ends a call that must run into its timeout, and on a busy machine
the timeout can come too early. So a sequence that differs runs again with longer timeouts, and counts only if it differs each time.

    python -m support.confluent.comparison 2000       compare so many sequences; TAUTOLOG_TEST_SEED chooses them
    python -m support.confluent.comparison TEXT...    compare these, and add them to `kept.txt` if none differs
"""

from __future__ import annotations

import json
import multiprocessing
import multiprocessing.connection
import os
import re
import signal
import sys
import tempfile
import time
from collections import Counter, deque
from itertools import count
from pathlib import Path

from confluent_kafka import TopicPartition
from hypothesis import HealthCheck, Phase, given, seed, settings

from support.confluent.observer import BROKER_CONFIG, PATIENCE_S, recorded
from support.confluent.sequences import PLAYERS, SEQUENCES, parsed, written
from support.sizes import FIRST_SEED
from tautolog.testing import Kafka
from tautolog.testing.simulation.exploring import Explorer
from tautolog.testing.simulation.run import Settings

KEPT = Path(__file__).with_name("kept.txt")
SLOWNESS = (1, 2, 5)
"""The factors for the timeouts in the attempts of one sequence."""
AT_ONCE = 24
FOR_EACH_BROKER = 250


def draw(number):
    """So many different sequences. Each run of Hypothesis gives only ten, because its later examples are variants of earlier ones."""
    found, runs = {}, count()

    def collect(sequence):
        found[sequence] = None

    options = settings(max_examples=10, phases=[Phase.generate], database=None, suppress_health_check=list(HealthCheck))
    while len(found) < number:
        seed(f"{FIRST_SEED}/{next(runs)}")(options(given(SEQUENCES)(collect)))()
    return list(found)[:number]


def play(side, name, bootstrap, sequence):
    kind, options, steps = parsed(sequence)
    PLAYERS[kind](side, name, bootstrap, options).play(steps)


class Simulated:
    """The side of the imitation. Waiting costs nothing here."""

    TIMEOUT_S = 1.2
    max_poll_interval_ms = 4000
    debug = {}  # noqa: RUF012  # never changed

    def __init__(self):
        self.lines, self.facts = [], []

    def see(self, line):
        self.lines.append(line)

    def fact(self, read):
        self.facts.append(read())
        return self.facts[-1]

    eventually = fact

    def timed(self, call, *, is_busy=False):
        """Return the outcome of `call(timeout)`, and whether it has ended by its timeout."""
        began, before, fact = time.monotonic(), len(self.lines), {}
        self.facts.append(fact)
        outcome = call(self.TIMEOUT_S)
        fact["has_timed_out"] = time.monotonic() - began > self.TIMEOUT_S - 0.45  # a callback that raises costs a chunk
        fact["is_quiet"] = not is_busy and len(self.lines) == before and outcome in ([None], [[]])
        fact["rebalances"] = sum(line.startswith("on_assign") for line in self.lines[before:])
        return outcome, fact["has_timed_out"]

    def let_rebalance(self):
        time.sleep(0.2)

    def oversleep(self):
        time.sleep(self.max_poll_interval_ms / 1000 + 0.6)

    def settle_consumer(self, consumer, topic):
        time.sleep(0.3)
        node = consumer._tautolog_client.node
        position = None if node.group.awaited else node._fetcher.positions.get((topic, 0))
        fetch_offset = position and position.fetch_offset
        has_failed_reset = (topic, 0) in node.assigned and node.partitions[topic, 0].start is None
        self.facts.append([node.group.announced, fetch_offset, node.settings["enable.partition.eof"], has_failed_reset])

    def settle_producer(self, producer, topic):
        time.sleep(0.3)
        node = producer._tautolog_client.node
        self.facts.append(
            [len(producer), topic in node.topics, getattr(node, "_partitions", {}).get((topic, 0), False)]
        )
        return len(producer)


class Real:
    """The side of librdkafka. It ends its process at the first line that differs, or at the last one. `log` is the file of its standard error."""

    debug = {"debug": "cgrp,fetch,topic,eos", "client.id": "main"}  # noqa: RUF012  # never changed

    def __init__(self, expected, slowness, output, log):
        self._lines, self._facts = deque(expected["lines"]), deque(expected["facts"])
        self._slowness, self._output, self._log = slowness, output, log
        self._patience_s = 6 * slowness
        self.max_poll_interval_ms = 3000 * slowness

    def see(self, line):
        print(line, file=self._output, flush=True)
        if not self._lines or line != self._lines.popleft() or not self._lines:
            os._exit(0)

    def fact(self, _read):
        return self._facts.popleft()

    def eventually(self, read):
        expected, found = self._facts.popleft(), []
        self._until(lambda: found.append(read()) or found[-1] == expected)
        return found[-1]

    def _until(self, condition):
        deadline = time.monotonic() + self._patience_s
        while not (holds := condition()) and time.monotonic() < deadline:
            time.sleep(0.03)
        return holds

    def timed(self, call, *, is_busy=False):  # the fact has it
        fact, began = self._facts.popleft(), time.monotonic()
        timeout = self._slowness * (0.1 if fact["is_quiet"] else 1 + fact["rebalances"])
        timeout = timeout if fact["has_timed_out"] else self._patience_s
        return call(timeout), time.monotonic() - began > timeout - 0.45

    def let_rebalance(self):
        """`settle_consumer` waits for it."""

    def oversleep(self):
        time.sleep(self.max_poll_interval_ms / 1000)

    def settle_consumer(self, consumer, topic):
        announced, fetch_offset, reports_end, has_failed_reset = self._facts.popleft()

        def began():
            return len(re.findall(r"main#.*delegating .* to application on", self._log.read_text(encoding="utf-8")))

        if not self._until(lambda: began() >= announced) or began() > announced:
            self.see(f"{began()} rebalances have begun, not {announced}")
        consumer.committed(
            [TopicPartition(topic, 0)], PATIENCE_S
        )  # it is answered after the commits that were sent before
        if fetch_offset is not None:  # the next fetch shows that the results of the last one are in the queue
            start, line = self._log.stat().st_size, f"Fetch topic {topic} [0] at offset {fetch_offset} ".encode()
            if not self._until(lambda: self._log.read_bytes().count(line, start) > reports_end):
                self.see(f"no fetch at offset {fetch_offset}")
        # Without a fetch to wait for, the next step must still not overtake the response that a seek has caused.
        elif has_failed_reset:
            if not self._until(lambda: self._last(topic, r"(-> active|\) to offset INVALID)").endswith("INVALID")):
                self.see("no reset has failed")
        elif not self._until(lambda: not self._last(topic, r"fetch state \S+ -> (\S+)").startswith("offset-")):
            self.see("the search for an offset does not end")

    def _last(self, topic, pattern):
        """The group of the last match in the log's lines about partition 0, or an empty text."""
        return ["", *re.findall(rf"{topic} \[0\].*{pattern}", self._log.read_text(encoding="utf-8"))][-1]

    def settle_producer(self, producer, topic):
        length, has_metadata, has_announced = self._facts.popleft()

        def is_settled():
            log = self._log.read_text(encoding="utf-8")
            of_transaction = log.rpartition("-> InTransaction")[2]
            is_known = not has_metadata or re.search(f"Topic {topic} .*partition count changed", log)
            return is_known and len(producer) >= length and (not has_announced or "registered with" in of_transaction)

        self._until(is_settled)
        time.sleep(0.05 * self._slowness)  # the log comes before the change, and an event that is too much comes later
        return length


def simulate(sequences):
    """The lines and the facts of each sequence with the imitation."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "results")
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT)

        def main(bootstrap):
            for number, sequence in enumerate(sequences):
                side = Simulated()
                try:
                    play(side, f"topic-{number}", bootstrap, sequence)
                except Exception as error:  # noqa: BLE001  # it shows as a difference
                    side.see(f"the sequence raises {error!r}")
                os.write(descriptor, f"{json.dumps([number, vars(side)])}\n".encode())

        def test(world):
            world.host("application").run(main, world.kafka(settings=BROKER_CONFIG).bootstrap).result()

        options = Settings(seeds=range(FIRST_SEED, FIRST_SEED + 1), faults=(), limit_seconds=200 + 30 * len(sequences))
        failure = Explorer(test, options, "test", Path(folder)).explore().failure
        os.close(descriptor)
        results = dict(map(json.loads, path.read_text(encoding="utf-8").splitlines()))
    assert not failure, f"{sequences[len(results) :][:1]}\n{failure}"
    return list(results.values())


class Comparison:
    """Compares sequences on one real broker. `attempts` counts how many runs the sequences without a difference have needed."""

    def __init__(self, bootstrap, folder):
        self.attempts = Counter()
        self._bootstrap, self._folder, self._numbers = bootstrap, folder, count()

    def differences(self, sequences, slowness=SLOWNESS):
        """Map each sequence that differs to what it has seen, up to the first difference."""
        waiting = deque(
            (sequence, expected, 0) for sequence, expected in zip(sequences, simulate(sequences), strict=True)
        )
        running, found = {}, {}
        while waiting or running:
            while waiting and len(running) < AT_ONCE:
                sequence, expected, attempt = job = waiting.popleft()
                path = self._folder / f"topic-{next(self._numbers)}"
                arguments = sequence, expected, slowness[attempt], path
                process = multiprocessing.get_context("fork").Process(target=self._run, args=arguments)
                process.start()
                running[process.sentinel] = process, path, *job
            for sentinel in multiprocessing.connection.wait(running):
                process, path, sequence, expected, attempt = running.pop(sentinel)
                process.join()
                lines = path.read_text(encoding="utf-8").splitlines()
                if lines == expected["lines"]:
                    self.attempts[attempt + 1] += 1
                elif attempt + 1 < len(slowness):
                    waiting.appendleft((sequence, expected, attempt + 1))
                else:
                    found[sequence] = _described(expected["lines"], lines, process.exitcode)
        return found

    def _run(self, sequence, expected, slowness, path):
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(30 + 15 * slowness)  # the library can hang
        sys.setswitchinterval(1000)
        log = path.with_suffix(".log")
        with path.open("w", encoding="utf-8") as output, log.open("w", encoding="utf-8") as errors:
            os.dup2(errors.fileno(), 2)
            side = Real(expected, slowness, output, log)
            try:
                play(side, path.name, self._bootstrap, sequence)
            except Exception as error:  # noqa: BLE001  # it shows as a difference
                side.see(f"the sequence raises {error!r}")
        os._exit(0)

    def shrunk(self, sequence, text):
        """Leave out options and steps while it still differs. All candidates of a round run side by side."""
        while True:
            kind, options, steps = parsed(sequence)
            shorter = [written(kind, options, steps[:at] + steps[at + 1 :]) for at in range(len(steps))]
            shorter += [written(kind, options[:at] + options[at + 1 :], steps) for at in range(len(options))]
            found = self.differences(shorter) if shorter else {}
            if not found:
                return f"# {sequence}\n{text}"
            sequence, text = min(found.items(), key=lambda item: len(item[1]))


def _described(expected, lines, exit_code):
    same = next(at for at, pair in enumerate(zip([*expected, 1], [*lines, 2], strict=False)) if pair[0] != pair[1])
    simulated, real = [*expected, "nothing"][same], [*lines, f"nothing; the exit code is {exit_code}"][same]
    return "\n".join([*lines[:same], f"IMITATION  {simulated}", f"LIBRDKAFKA {real}"])


def compare(sequences, *, shrinks=True, slowness=SLOWNESS):
    """Yield a text for each sequence that differs. The first of each broker is shrunk."""
    for start in range(0, len(sequences), FOR_EACH_BROKER):
        with Kafka(config=BROKER_CONFIG) as kafka, tempfile.TemporaryDirectory() as folder:
            comparison = Comparison(kafka.bootstrap, Path(folder))
            found = comparison.differences(sequences[start : start + FOR_EACH_BROKER], slowness)
            attempts = dict(sorted(comparison.attempts.items()))
            print(f"{len(found)} differ; the others by their number of attempts: {attempts}", flush=True)  # noqa: T201  # progress
            for number, (sequence, text) in enumerate(found.items()):
                yield comparison.shrunk(sequence, text) if shrinks and not number else f"# {sequence}\n{text}"


def main(arguments):
    sequences = draw(int(arguments[0])) if arguments[0].isdigit() else arguments
    differences = 0
    for text in compare(sequences, shrinks=sequences != arguments):
        differences += 1
        print(f"{text}\n", flush=True)  # noqa: T201  # the result
    if not differences and sequences == arguments:
        kept = recorded(KEPT) | {one: seen["lines"] for one, seen in zip(sequences, simulate(sequences), strict=True)}
        KEPT.write_text("\n\n".join("\n".join([f"# {one}", *kept[one]]) for one in kept) + "\n", encoding="utf-8")
    return f"{differences} of {len(sequences)} sequences differ" if differences else None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
