"""The commands that move replicas: `tautolog cluster balance`, `drain`, `replicate` and `moves`. `topic alter` uses their options, too."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple

import click

from tautolog.cli import option_types, printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import cluster_options
from tautolog.client.admin import brokers, reassignments
from tautolog.client.admin import moves as client_moves
from tautolog.client.admin.moves import Goal, MoveProgress, Outcome, Report
from tautolog.client.admin.placement import Move
from tautolog.client.cluster import Cluster
from tautolog.client.link import CHANGE_MS, Link, connect
from tautolog.common import text


class MoveOptions(NamedTuple):
    """The values of `move_options`."""

    dry_run: bool = False
    throttle: float | None = None
    at_once: int = client_moves.AT_ONCE
    as_json: bool = False


def move_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options of a command that moves replicas. The command gets them as one `options` argument."""

    @click.option("--dry-run", is_flag=True, help="Print the reassignments without starting them.")
    @click.option(
        "--throttle",
        metavar="BYTES",
        type=option_types.Amount("bytes", 1024, 2**62),
        help="Limit each broker's incoming and outgoing reassignment traffic, in bytes per second, such as 20MB.",
    )
    @click.option(
        "--at-once",
        metavar="N",
        type=click.IntRange(1, 500),
        default=client_moves.AT_ONCE,
        show_default=True,
        help="Maximum number of partitions to copy concurrently.",
    )
    @click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
    @functools.wraps(command)
    def wrapped(**values: Any) -> None:
        options = MoveOptions(*(values.pop(name) for name in MoveOptions._fields))
        command(options=options, **values)

    return wrapped


@click.command()
@click.option(
    "--each-topic",
    is_flag=True,
    help="Also spread the replicas of each topic evenly. This can copy half of all replicas or more.",
)
@move_options
@cluster_options
def balance(*, cluster: Cluster, each_topic: bool, options: MoveOptions) -> None:
    """Balance replicas and leaders with few reassignments.

    The replicas of each partition are spread over the racks. After Ctrl-C, run the command again to resume.
    """
    with connect(cluster, CHANGE_MS) as link:
        outcome, size = _carry_out(link, client_moves.Balance(each_topic), options)
        uneven = [] if each_topic else client_moves.uneven_topics(link, outcome.moves if options.dry_run else ())
    if options.as_json:
        printing.show_json(_document(outcome, size, options) | {"uneven_topics": uneven})
        return
    _summarize(outcome, size, None if uneven else "the cluster is balanced")
    if uneven:
        topics = f"{printing.count(len(uneven), 'topic')}: {', '.join(uneven)}"
        verb = "would be" if options.dry_run else "are"
        advice = "to spread these too, which copies more replicas, run: tautolog cluster balance --each-topic"
        printing.line(f"the totals of the brokers {verb} even, but not the replicas of {topics}", err=options.dry_run)
        printing.line(cluster.advise(advice), err=options.dry_run)


@click.command()
@click.argument("ids", nargs=-1, required=True, type=click.IntRange(0, 2**31 - 1), metavar="ID…")
@move_options
@cluster_options
def drain(ids: tuple[int, ...], *, cluster: Cluster, options: MoveOptions) -> None:
    """Reassign all replicas from these brokers to others.

    The brokers may be down. Running brokers are cordoned, so that new topics avoid them. Each partition keeps its replication factor.
    After Ctrl-C, run the command again to resume.
    """
    with connect(cluster, CHANGE_MS) as link:
        reach(link, client_moves.Drain(frozenset(ids)), options, None)
        for node_id in () if options.dry_run or options.as_json else sorted(set(ids)):
            printing.line(f"broker {node_id} has no replicas; to retire it, {brokers.next_steps(link, node_id)}")


@click.command()
@click.argument("factor", type=click.IntRange(1, 2**15 - 1), metavar="N")
@move_options
@cluster_options
def replicate(factor: int, *, cluster: Cluster, options: MoveOptions) -> None:
    """Give each partition at least N replicas.

    Run this command after adding brokers. It includes the internal topics for offsets, transactions and share groups, and never removes
    a replica. After Ctrl-C, run the command again to resume.
    """
    with connect(cluster, CHANGE_MS) as link:
        reached = f"each partition has at least {printing.count(factor, 'replica')}"
        reach(link, client_moves.Replicate(factor), options, reached)


@click.command()
@click.option("--wait", is_flag=True, help="Wait for all reassignments to complete, and remove the throttle.")
@click.option(
    "--cancel", is_flag=True, help="Revert the partitions to their original replicas, and remove the throttle."
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def moves(*, cluster: Cluster, wait: bool, cancel: bool, as_json: bool) -> None:
    """Show, wait for or cancel ongoing reassignments.

    Each row shows the topic, the partition, and its old and new replicas.
    """
    if wait and cancel:
        raise Usage("give --wait or --cancel, not both")
    with connect(cluster, CHANGE_MS) as link, _progress() as report:
        if wait or cancel:
            outcome = client_moves.finish(link, report) if wait else client_moves.cancel(link)
        else:
            outcome = Outcome(list(reassignments.ongoing(link).values()))
    if as_json:
        printing.show_json({"moves": _documents(outcome.moves), "throttle_removed": outcome.throttle_removed})
    elif wait or cancel:
        done = f"{'waited for' if wait else 'cancelled'} {printing.count(len(outcome.moves), 'move')}"
        printing.line(done + (", and removed the throttle" if outcome.throttle_removed else ""))
    elif outcome.moves:
        _show(outcome.moves)
    else:
        printing.say("no partition is being moved")


def reach(link: Link, goal: Goal, options: MoveOptions, reached: str | None) -> None:
    """Reach a goal or preview it, and print the outcome. `reached` is the last line after a real run."""
    outcome, size = _carry_out(link, goal, options)
    if options.as_json:
        printing.show_json(_document(outcome, size, options))
    else:
        _summarize(outcome, size, reached)


def _carry_out(link: Link, goal: Goal, options: MoveOptions) -> tuple[Outcome, int | None]:
    """Return the outcome, and for a dry run the bytes that a real one would copy."""
    if options.dry_run:
        return client_moves.preview(link, goal)
    throttle = None if options.throttle is None else round(options.throttle)
    with _progress() as report:
        return client_moves.run(link, goal, report, throttle=throttle, at_once=options.at_once), None


def _document(outcome: Outcome, size: int | None, options: MoveOptions) -> dict[str, object]:
    return {
        "dry_run": options.dry_run,
        "moves": _documents(outcome.moves),
        "bytes": size,
        "leaders_elected": outcome.elected,
        "throttle_removed": outcome.throttle_removed,
    }


def _summarize(outcome: Outcome, size: int | None, reached: str | None) -> None:
    changed = printing.count(len(outcome.moves), "partition")
    copied = printing.count(sum(len(move.added) for move in outcome.moves), "replica")
    elected = printing.count(outcome.elected, "leader")
    if size is not None:
        if outcome.moves:
            _show(outcome.moves)
        printing.line(f"would change {changed}, copy {copied} with {text.size(size)}, and elect {elected}", err=True)
        return
    if outcome.moves or outcome.elected:
        printing.line(f"changed {changed}, copied {copied}, and elected {elected}")
    if outcome.throttle_removed:
        printing.line("removed the throttle")
    if reached is not None:
        printing.line(reached)


@contextmanager
def _progress() -> Iterator[Report]:
    with printing.status() as status:
        yield lambda progress: status(_progress_text(progress))


def _progress_text(progress: MoveProgress) -> str:
    """Describe a run.

    >>> _progress_text(MoveProgress(3, 40, 5 << 20, [4]))
    'moved 3 of 40 partitions; 5.0 MB left to copy in the current moves; waiting for broker 4, which is down'
    """
    parts = [f"moved {progress.done} of {printing.count(progress.total, 'partition')}"]
    if progress.bytes_left:
        parts.append(f"{text.size(progress.bytes_left)} left to copy in the current moves")
    parts += (f"waiting for broker {node_id}, which is down" for node_id in progress.down)
    return "; ".join(parts)


def _documents(found: Sequence[Move]) -> list[dict[str, object]]:
    return [
        {"topic": move.topic, "partition": move.index, "from": list(move.before), "to": list(move.after)}
        for move in found
    ]


def _show(found: Sequence[Move]) -> None:
    printing.show(("topic", "partition", "from", "to"), [list(one.values()) for one in _documents(found)])
