"""Measures the checkers: `python -m benchmarks.checkers [--only ROW…] [--full] [--scale FACTOR]`.

Each round has its own process, so its memory can be measured. `TAUTOLOG_HISTORIES` names a folder with public histories. Without it,
their rows are left out. `--full` adds rows with ten million operations and with a million Kafka operations, and the row of Porcupine
that takes half a minute. If Go is installed, Porcupine checks the same files in the same run.
"""

from __future__ import annotations

import multiprocessing
import os
import random
import resource
import statistics
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path

from benchmarks import porcupine
from benchmarks.framework import OURS, CommandLine, Row, Table, positive, scratch
from benchmarks.histories import cas_ops, log_blocks, queue_ops, write_kafka, write_log

HISTORIES = os.environ.get("TAUTOLOG_HISTORIES")


def checked(path, **options):
    from tautolog_checkers.files import Options, check_file

    return check_file(path, Options(**options))


def public(folder, pattern, **options):
    files = sorted(file for file in (Path(HISTORIES) / folder).glob(pattern))
    return [checked(file, **options) for file in files]


def row_etcd():
    return sum(result.verdict.check_seconds for result in public("porcupine/jepsen", "*.log"))


def row_witness():
    found = [result.verdict for result in public("porcupine/jepsen", "*.log") if result.verdict.witness]
    sizes = statistics.median(len(verdict.witness) for verdict in found)
    print(f"    witnesses: {len(found)}, median size {sizes:g}", file=sys.stderr)
    return max(verdict.witness_seconds for verdict in found)


def row_kv_ok():
    return public("porcupine/kv", "c50-ok.txt")[0].verdict.check_seconds


def row_kv_bad():
    (result,) = public("porcupine/kv", "c50-bad.txt")
    assert len(result.verdict.partitions) == 10
    return result.verdict.check_seconds


def row_knossos():
    return sum(result.verdict.check_seconds for result in public("jepsen/knossos/data/cas-register", "*/*.edn"))


def _cas(histories):
    from tautolog_checkers.linearizability.algorithms import decide
    from tautolog_checkers.linearizability.limits import Budget, LimitReached
    from tautolog_checkers.linearizability.models import load_model

    model, took = load_model("cas-register"), []
    for seed in range(histories):
        chance = random.Random(seed)
        ops = cas_ops(chance, chance.randint(150, 200), chance.randint(10, 20), chance.randint(0, 25))
        began = time.perf_counter()
        try:
            decide(model, ops, None, Budget(1.9))
        except LimitReached:
            print(f"    seed {seed}: unknown within the limit", file=sys.stderr)
        took.append(time.perf_counter() - began)
    return took


def row_cas_median(_folder, size):
    return statistics.median(_cas(size))


def row_cas_worst(_folder, size):
    return max(_cas(size))


def row_queue(_folder, size):
    from tautolog_checkers.gc_pause import gc_paused
    from tautolog_checkers.linearizability.queues import check_queue

    ops = queue_ops(size)
    with gc_paused():
        began = time.perf_counter()
        assert check_queue(ops) is None
        return time.perf_counter() - began


def row_log_memory(_folder, size):
    from tautolog_checkers.linearizability.log_stream import check_blocks

    blocks = list(log_blocks(size))
    began = time.perf_counter()
    broken, count, _ = check_blocks(blocks)
    assert broken is None
    return count / (time.perf_counter() - began) / 1e6


def row_log_file(folder, _size):
    result = checked(folder / "log.packed")
    assert result.verdict.holds
    return result.load_seconds + result.verdict.check_seconds


def check_seconds(name, folder, _size):
    return checked(folder / name).verdict.check_seconds


def memory(name, folder, _size):
    checked(folder / name)
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1000


def row_edn(folder, _size):
    from tautolog_checkers.history.edn import read_edn
    from tautolog_checkers.history.problems import Problems

    data = (folder / "plain.edn").read_bytes()
    began = time.perf_counter()
    read_edn(data, Problems())
    return len(data) / 1e6 / (time.perf_counter() - began)


PUBLIC = {
    "etcd": ("102 etcd logs, s", row_etcd),
    "witness": ("slowest witness of the illegal etcd logs, s", row_witness),
    "kv-ok": ("kv c50-ok, s", row_kv_ok),
    "kv-bad": ("kv c50-bad, all ten keys, s", row_kv_bad),
    "knossos": ("120 Knossos register histories, s", row_knossos),
}
GENERATED = {  # the title, the function, and the size: operations, or histories
    "cas-median": ("{:,} CAS logs of 150-200 operations, median, s", row_cas_median, 60),
    "cas-worst": ("the same, worst (limit 1.9 s), s", row_cas_worst, 60),
    "queue": ("FIFO queue, {:,} operations, s", row_queue, 1_000_000),
    "log-memory": ("partition log in memory, M op/s", row_log_memory, 1_000_000),
    "log-file": ("{:,} log operations from a packed file, s", row_log_file, 10_000_000),
    "log-file-memory": ("the same, memory, MB", partial(memory, "log.packed"), 10_000_000),
    "kafka": ("Kafka anomalies, {:,} operations, s", partial(check_seconds, "plain.jsonl"), 100_000),
    "kafka-txn": ("the same, transactional, s", partial(check_seconds, "txn.jsonl"), 100_000),
    "kafka-memory": ("the same, memory, MB", partial(memory, "txn.jsonl"), 100_000),
    "kafka-1m": ("Kafka anomalies, {:,} operations, s", partial(check_seconds, "million.jsonl"), 1_000_000),
    "edn": ("EDN read, MB/s", row_edn, 100_000),
}
FULL = {"log-file", "log-file-memory", "kafka-1m"}
PEER = "Porcupine"


def prepare(folder, sizes):
    """Generate the files for the rows in `sizes`."""
    from tautolog_checkers.history.edn import write_edn
    from tautolog_checkers.history.jsonl import read_jsonl

    if size := sizes.get("kafka") or sizes.get("edn"):
        write_kafka(folder / "plain.jsonl", size, transactional=False)
    if "edn" in sizes:
        write_edn(read_jsonl(folder / "plain.jsonl"), folder / "plain.edn")
    if size := sizes.get("kafka-txn") or sizes.get("kafka-memory"):
        write_kafka(folder / "txn.jsonl", size, transactional=True)
    if size := sizes.get("kafka-1m"):
        write_kafka(folder / "million.jsonl", size, transactional=False)
    if size := sizes.get("log-file") or sizes.get("log-file-memory"):
        write_log(folder / "log.packed", size)


def apart(function, *arguments):
    """Call a function in a new process. The peak memory of whoever starts a process counts as that one's, so this one stays small."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return pool.submit(function, *arguments).result()


def ours(folder, sizes, name):
    return apart(PUBLIC[name][1]) if name in PUBLIC else apart(GENERATED[name][1], folder, sizes[name])


def peer(folder, names):
    """Return the function that measures Porcupine once on each of these rows. Without Porcupine, say why, and return None."""
    (folder / "go").mkdir()
    try:
        program = porcupine.build(folder / "go")
    except porcupine.MissingError as missing:
        print(missing)
        return None

    def measure(name):
        if name not in names:
            return None
        names.remove(name)
        return porcupine.measure(program, Path(HISTORIES), name)

    return measure


def main():
    parser = CommandLine("benchmarks.checkers", __doc__)
    parser.add_argument("--full", action="store_true", help="the largest histories, too")
    parser.add_argument("--scale", type=positive(float), default=1.0, help="multiplies the generated sizes (1)")
    parser.add_argument("--without-porcupine", action="store_true", help="only Tautolog")
    options = parser.parse_args()
    sizes = {name: max(1, round(size * options.scale)) for name, (_, _, size) in GENERATED.items()}
    titles = {name: title for name, (title, _) in PUBLIC.items() if HISTORIES}
    titles |= {name: GENERATED[name][0].format(size) for name, size in sizes.items()}
    if not HISTORIES:
        print("without public histories: TAUTOLOG_HISTORIES names no folder")
    rows = [Row({name: title}, lambda checker, name=name: checker(name)) for name, title in titles.items()]
    rows = parser.choose(rows, options.only or [name for name in titles if options.full or name not in FULL])
    chosen = {name for row in rows for name in row.titles}
    with scratch() as folder:
        apart(prepare, folder, {name: size for name, size in sizes.items() if name in chosen})
        checkers = {OURS: partial(ours, folder, sizes)}
        shared = {name for name in porcupine.FILES if name in chosen and (options.full or name != "kv-bad")}
        if shared and not options.without_porcupine and (measure := peer(folder, shared)):
            checkers[PEER] = measure
        Table(options, list(checkers), [PEER]).compare(rows, checkers)


if __name__ == "__main__":
    main()
