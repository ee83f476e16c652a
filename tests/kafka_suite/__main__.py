"""Runs Apache Kafka's integration tests against Tautolog, and compares the results with expected.toml."""

import argparse
import re
import shutil
import signal
import sys
import time
from collections import deque
from pathlib import Path
from threading import Lock, Thread

from kafka_suite import failures, jvm, report, results
from kafka_suite.results import name_of
from kafka_suite.verdicts import UNEXPECTED, Expected, scopes, verdicts

FAILURES = Path(__file__).with_name("failures.json")


def parse_options():
    parser = argparse.ArgumentParser(prog="make kafka-tests ARGS=...", description=__doc__)
    parser.add_argument("--only", default="", metavar="REGEX", help="the tests whose class or method matches")
    parser.add_argument("--jobs", type=int, default=8, help="the number of JVMs; most tests wait much of the time")
    parser.add_argument("--apache-kafka", action="store_true", help="the control: run the tests on Apache Kafka")
    parser.add_argument("--name", default="run", help="the folder of the results in build/kafka-tests/runs/")
    parser.add_argument("--report", action="store_true", help="run nothing, and report the results in that folder")
    parser.add_argument("--listed", action="store_true", help="only the tests that expected.toml lists")
    parser.add_argument("--record", action="store_true", help="write into failures.json how listed tests fail twice")
    options = parser.parse_args()
    if options.record and options.apache_kafka:
        parser.error("--record is for the failures of Tautolog, so it cannot be combined with --apache-kafka")
    if options.jobs < 1 or not re.fullmatch(r"[\w-]+", options.name):
        parser.error("--jobs must be positive, and --name must be a word")
    try:
        re.compile(options.only)
    except re.error as error:
        parser.error(f"--only is no regular expression: {error}")
    return options


def say(*lines):
    print(*lines, sep="\n", flush=True)  # noqa: T201  # the report is the product


class Run:
    """Hands tests to its JVMs, and prints and stores each result."""

    def __init__(self, folder, expected, options):
        self._file = folder / "results.jsonl"
        self._expected = expected
        self._jvms = [jvm.Jvm(folder / f"jvm-{n}", is_control=options.apache_kafka) for n in range(options.jobs)]
        self._lock = Lock()

    def all(self, methods):
        self._each(methods, self._jvms)
        first = verdicts(results.read(self._file), self._expected)
        if failed := [verdict.attempts[0].id for verdict in first if verdict.needs_repeat]:
            say(f"repeating {len(failed)} failures once")
            self._each(failed, self._jvms[: max(1, len(self._jvms) // 2)])
        for machine in self._jvms:
            machine.close()

    def _each(self, unique_ids, jvms):
        waiting = deque(enumerate(unique_ids, 1))

        def work(machine):
            while job := self._take(waiting):
                number, unique_id = job
                name = name_of(unique_id)
                is_soft = self._expected.is_soft(name)
                for result in machine.run(unique_id, is_soft=is_soft, is_left_out=self._expected.is_left_out(name)):
                    self._store(result, f"{number}/{len(unique_ids)}")

        threads = [Thread(target=work, args=(machine,), daemon=True) for machine in jvms]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    def _take(self, waiting):
        with self._lock:
            return waiting.popleft() if waiting else None

    def _store(self, result, progress):
        with self._lock:
            results.append(self._file, result)
            for verdict in verdicts([result], self._expected):
                say(f"{progress} {verdict.outcome:10} {result.name} ({result.seconds:.0f} s)")


def main():
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # each JVM ends with its input
    options = parse_options()
    folder = jvm.BUILD / "runs" / options.name
    expected = Expected(Path(__file__).with_name("expected.toml").read_text("utf-8"), failures.read(FAILURES))
    methods = (jvm.BUILD / "methods.txt").read_text("utf-8").splitlines()
    chosen = [method for method in methods if re.search(options.only, name_of(method))]
    if options.listed:
        listed = {name.partition("[")[0] for name in expected.entries}
        chosen = [method for method in chosen if listed.intersection(scopes(name_of(method)))]
    if options.apache_kafka:
        expected = expected.for_control()
    if not chosen:
        sys.exit(f"no test matches {options.only}")
    if not options.report:
        if why := jvm.missing():
            sys.exit(why)
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        start = time.monotonic()
        Run(folder, expected, options).all(chosen)
        say(f"{(time.monotonic() - start) / 60:.1f} minutes")
    if not (folder / "results.jsonl").exists():
        sys.exit(f"{folder} has no results")

    stored = results.read(folder / "results.jsonl")
    if options.record:
        expected.record(verdicts(stored, expected))
        failures.write(FAILURES, expected.failures)
    final = verdicts(stored, expected)
    report.write_xml(folder / "junit.xml", final)
    problems = [f"UNKNOWN {name}: is listed" for name in expected.unknown_names(list(map(name_of, methods)), stored)]
    reported = {result.name.partition("[")[0] for result in stored}
    problems += [f"MISSING {name}: has no result" for name in map(name_of, chosen) if name not in reported]
    if not any(verdict.has_run for verdict in final):
        problems.append("NOTHING has run: each chosen test is left out, is disabled, or starts no node")
    say("", report.table(final), "", *report.remarks(final), *problems, f"results and logs: {folder}")
    return 1 if problems or any(verdict.outcome == UNEXPECTED for verdict in final) else 0


if __name__ == "__main__":
    sys.exit(main())
