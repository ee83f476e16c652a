"""`tautolog record`: use a cluster while it fails, write the history of all calls, and check it.

The command changes only its own topic and its own group, which get a new name in each run.
"""

from __future__ import annotations

import secrets
import shlex
import shutil
import signal
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import click

from tautolog.cli import option_types, printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import cluster_options, pairs
from tautolog.cli.testing.check import VERBOSE, check_one, print_verdict
from tautolog.cli.windows import require_posix
from tautolog.client import library as client_library
from tautolog.client.admin import groups
from tautolog.client.admin.topics import create_topic, delete_topics
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import CHANGE_MS, connect
from tautolog_files.outputs import NO_FILE

if TYPE_CHECKING:
    from tautolog.history.file import HistoryFile
    from tautolog.local.chaos import Chaos
    from tautolog.local.load.run import Load

BROKERS: Final = 3
OWN_CONFIGS: Final = ("acks", "auto.offset.reset", "client.id", "enable.auto.commit", "group.id", "group.instance.id")


class Workload(NamedTuple):
    """The options for the topic and its clients. The group has the name of the topic."""

    topic: str
    configs: dict[str, str]
    seconds: float
    rate: int
    producers: int
    consumers: int
    acks: str
    partitions: int
    replication_factor: int | None


@click.command(context_settings={"show_default": True})
@click.option(
    "--seconds", type=option_types.Amount("seconds", 1, 86_400), default=60, help="How long the producers send."
)
@click.option(
    "--out",
    type=option_types.Output(NO_FILE, dir_okay=False),
    default="history.jsonl",
    help="A new file for the history.",
)
@click.option(
    "--chaos", metavar="FAULT,…", help="Start three Tautolog brokers, and inject these faults: kill, pause, cut-off."
)
@click.option("--rate", type=click.IntRange(1), default=500, help="Records per second, across all producers.")
@click.option("--producers", type=click.IntRange(1, 60), default=2, help="Number of producers.")
@click.option("--consumers", type=click.IntRange(1, 60), default=2, help="Number of consumers in the group.")
@click.option("--acks", type=click.Choice(["all", "1"]), default="all", help="With 1, a crash can lose records.")
@click.option("--partitions", type=click.IntRange(1, 60), default=6, help="Number of partitions.")
@click.option(
    "--replication-factor", type=click.IntRange(1), help="Replicas per partition.  [default: the broker's default]"
)
@click.option("--config", "configs", metavar="NAME=VALUE", multiple=True, help="Set a topic config. Repeatable.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@VERBOSE
@cluster_options
def record(
    *,
    cluster: Cluster,
    out: Path,
    chaos: str | None,
    configs: tuple[str, ...],
    as_json: bool,
    verbose: bool,
    **options: Any,
) -> int:
    """Run a workload on any Kafka cluster during faults, then check that nothing is lost.

    Producers and a consumer group use a new topic. Inject faults while they run, and repair the cluster before they finish. The
    checkers then analyse the history of all client calls. Ctrl-C ends the run early.

    Exit codes: 0 holds, 1 violated, 2 unknown.
    """
    client_library.require()
    from tautolog.history.file import HistoryFile
    from tautolog_checkers.files import Options

    workload = Workload(f"tautolog-record-{secrets.token_hex(4)}", pairs(configs, "--config"), **options)
    faults = [] if chaos is None else _faults(chaos)
    if out.suffix != ".jsonl":
        raise Usage(f"--out {out}: the name of a history must end in .jsonl")
    if faults:
        option_types.require_replaceable("--chaos writes its log to", out.with_suffix(".log"), NO_FILE)
    else:
        cluster.ignore(*OWN_CONFIGS)
        with connect(cluster) as link:  # a wrong address must leave no file
            link.metadata([])
    try:
        recorder = HistoryFile(out)
    except OSError as error:
        raise Usage(f"--out {out}: {error.strerror}") from None
    with recorder:
        counts = _run_with_chaos(faults, workload, recorder) if faults else _run(cluster, workload, recorder)
    checked = check_one(out, Options(ignore_times=True), None)  # the lines are in order, even if the clock was set back
    if as_json:
        printing.show_json({"topic": workload.topic, "counts": counts, **checked.as_json()})
    else:
        printing.line(", ".join(f"{name} {number}" for name, number in counts.items()))
        print_verdict(checked, allowed=verbose, verbose=verbose)
    if not checked.verdict.holds:
        kept = f"the log of the brokers is {out.with_suffix('.log')}" if faults else f"topic {workload.topic} is kept"
        draw = shlex.join(["tautolog", "check", str(out), "--html", str(out.with_suffix(".html"))])
        printing.line(f"{kept}; for a picture: {draw}", err=True)
    elif not faults:
        _delete(cluster, workload.topic)
    return checked.verdict.exit_code


def _faults(text: str) -> list[str]:
    """Read `--chaos`."""
    require_posix("--chaos")
    from tautolog.local.chaos import NAMES

    context = click.get_current_context()
    for option in context.command.params:
        given = context.get_parameter_source(option.name or "") is click.core.ParameterSource.COMMANDLINE
        if given and option.name not in {*Workload._fields, "out", "chaos", "as_json", "verbose"}:
            raise Usage(f"--chaos starts its own cluster: leave out {option.opts[0]}")
    faults = [name.strip() for name in text.split(",")]
    for name in faults:
        if NAMES.key(name) is None:
            raise Usage(f"--chaos: there is no fault {name!r}; choose from {NAMES}")
    return faults


def _run_with_chaos(faults: list[str], workload: Workload, recorder: HistoryFile) -> dict[str, int]:
    """Run the workload on new brokers. Their log is saved beside the history."""
    from tautolog.local.chaos import Chaos
    from tautolog.local.supervised import Supervised

    with tempfile.TemporaryDirectory(prefix="tautolog-") as folder, Supervised(Path(folder)) as brokers:
        bootstrap = brokers.ask("start", BROKERS, {})
        chaos = Chaos(brokers, BROKERS, faults, recorder)
        try:
            return _run(Cluster(bootstrap, {}), workload, recorder, chaos) | dict(chaos.counts)
        finally:
            chaos.record_failures(brokers.log.read_text(encoding="utf-8"))
            shutil.copyfile(brokers.log, recorder.path.with_suffix(".log"))


def _run(cluster: Cluster, workload: Workload, recorder: HistoryFile, chaos: Chaos | None = None) -> dict[str, int]:
    """Run the workload, and return the numbers of records."""
    from tautolog.local.load.member import CONSUMING

    with connect(cluster, CHANGE_MS) as link:
        made = create_topic(link, workload.topic, workload.partitions, workload.replication_factor, workload.configs)
    with ExitStack() as stack:
        load = _connect(cluster, workload, recorder, stack)
        reader = stack.enter_context(cluster.consumer(client_id="last-read", **CONSUMING))
        stack.enter_context(load)
        with _until_signal() as stopping:
            factor = made.replication_factor if made.replication_factor > 0 else "unknown"
            topic = f"topic {workload.topic} (replication factor {factor})"
            printing.line(f"recording for {workload.seconds:g} s on {topic}", err=True)
            if chaos is None:
                stopping.wait(workload.seconds)
            else:
                chaos.run(lambda: load.counts()["acknowledged"], workload.seconds, stopping)
        printing.line("reading all records; the cluster must be available now", err=True)
        load.finish(reader)
    return load.counts()


def _connect(cluster: Cluster, workload: Workload, recorder: HistoryFile, stack: ExitStack) -> Load:
    """Open the producers and the members of the group. `stack` closes them."""
    from kafka import TopicPartition

    from tautolog.local.load.clients import PRODUCING
    from tautolog.local.load.member import CONSUMING
    from tautolog.local.load.run import Load

    acks = {"acks": -1 if workload.acks == "all" else 1, "enable_idempotence": workload.acks == "all"}
    producers = [
        stack.enter_context(cluster.producer(client_id=f"producer-{n + 1}", **acks, **PRODUCING))
        for n in range(workload.producers)
    ]
    consumers = [
        stack.enter_context(cluster.consumer(client_id=f"consumer-{n + 1}", group_id=workload.topic, **CONSUMING))
        for n in range(workload.consumers)
    ]
    partitions = [TopicPartition(workload.topic, index) for index in range(workload.partitions)]
    return Load(recorder, partitions, producers, consumers, workload.rate)


@contextmanager
def _until_signal() -> Iterator[threading.Event]:
    """Inside the block, Ctrl-C and SIGTERM only set the event."""
    stopping = threading.Event()
    with ExitStack() as stack:
        for number in (signal.SIGINT, signal.SIGTERM):
            stack.callback(signal.signal, number, signal.signal(number, lambda *_: stopping.set()))
        yield stopping


def _delete(cluster: Cluster, name: str) -> None:
    """Delete the topic and the group. A failure does not change the verdict."""
    try:
        with connect(cluster, CHANGE_MS) as link:
            refusals = delete_topics(link, [name]).failures
            if not refusals:
                groups.delete(link, [name])  # it may never have had a member
    except Failed as error:
        refusals = [error.message]
    if refusals:
        printing.problem(f"delete the topic and the group {name} yourself: {refusals[0]}")
