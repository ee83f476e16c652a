"""`tautolog consume`: print the records of a topic on standard output."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import click

from tautolog.cli import positions, printing, records
from tautolog.cli.errors import Usage
from tautolog.cli.remote import Cluster, cluster_options
from tautolog.cli.topic import HELP

if TYPE_CHECKING:
    from kafka import KafkaAdminClient, KafkaConsumer, TopicPartition

POLL_MS: Final = 500


@click.command(context_settings=HELP)
@click.argument("topic")
@click.option(
    "--from",
    "begin",
    metavar="WHERE",
    default="earliest",
    show_default=True,
    help="First record: earliest, latest, an offset, -N for the last N, or a time (ISO-8601 or ms). A group continues at its committed offset.",
)
@click.option("--follow", is_flag=True, help="At the end, wait for new records until Ctrl-C.")
@click.option("--group", metavar="G", help="Join this consumer group and commit the printed records.")
@click.option(
    "-f",
    "--format",
    "text",
    metavar="FORMAT",
    help=r"Format of a record, as in kcat: %s %k %t %p %o %T %h %S %K %% \n \t.",
)
@click.option("--json", "as_json", is_flag=True, help="Print each record as a JSON object.")
@click.option("-c", "--max", "limit", type=click.IntRange(1), metavar="N", help="Stop after N records.")
@click.option(
    "--partition", "wanted", type=click.IntRange(0), multiple=True, help="Read only this partition. Repeatable."
)
@click.option("--isolation", type=click.Choice(["read_uncommitted", "read_committed"]), default="read_uncommitted")
@cluster_options
def consume(
    topic: str,
    *,
    cluster: Cluster,
    begin: str,
    follow: bool,
    group: str | None,
    text: str | None,
    as_json: bool,
    limit: int | None,
    wanted: tuple[int, ...],
    isolation: str,
) -> None:
    """Print the records of TOPIC up to its current end, or with --follow without end."""
    if text is not None and as_json:
        raise Usage("-f and --json cannot be combined: give one of them")
    position = positions.parse(begin, "--from")
    write = _Writer(records.to_json if as_json else records.printer(text if text is not None else "%s\\n"), limit)
    before = signal.signal(signal.SIGTERM, _end)
    try:
        with cluster.admin() as admin:
            from kafka import TopicPartition

            indexes = positions.partitions_of(admin, cluster, topic, wanted)
            places = [TopicPartition(topic, index) for index in indexes]
            starts, ends = positions.bounds(admin, places, committed=isolation == "read_committed")
            begins = positions.resolve(admin, position, starts, ends)
            if group is not None and wanted:
                begins.update(_committed(admin, group, places))
        config = {"group_id": group, "isolation_level": isolation, "auto_offset_reset": "earliest"}
        with cluster.consumer(**config) as consumer:
            reader = _Reader(consumer, begins, None if follow else ends, commits=group is not None)
            if group is None or wanted:
                reader.take(places)
            else:
                reader.join(topic)
            reader.run(write)
    except KeyboardInterrupt:
        write.flush()
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # or Python prints an error when it exits
    finally:
        signal.signal(signal.SIGTERM, before)


def _end(_number: int, _frame: Any) -> None:
    """Treat SIGTERM as Ctrl-C, so that a member leaves its group."""
    raise KeyboardInterrupt


def _committed(admin: KafkaAdminClient, group: str, places: list[TopicPartition]) -> dict[TopicPartition, int]:
    from tautolog.cli.remote import with_retries

    found = with_retries(lambda: admin.list_group_offsets({group: places}))[group]
    return {place: entry.offset for place, entry in found.items() if entry.offset >= 0}


class _Writer:
    """Prints records up to a limit. It flushes once for each poll."""

    def __init__(self, printer: Callable[[Any], bytes], limit: int | None) -> None:
        self._printer = printer
        self._left = limit
        self._out = sys.stdout.buffer

    @property
    def full(self) -> bool:
        """Tell whether the limit is reached."""
        return self._left == 0

    def write(self, record: Any) -> None:
        """Print one record."""
        self._out.write(self._printer(record))
        if self._left is not None:
            self._left -= 1

    def flush(self) -> None:
        """Flush standard output. Offsets are committed after that."""
        self._out.flush()


class _Reader:
    """Reads its partitions up to `ends`, or without end if `ends` is None."""

    def __init__(
        self,
        consumer: KafkaConsumer,
        begins: dict[TopicPartition, int],
        ends: dict[TopicPartition, int] | None,
        *,
        commits: bool,
    ) -> None:
        self.consumer = consumer
        self._begins = begins
        self._ends = ends
        self._commits = commits
        self.joined = False
        self.fresh: set[TopicPartition] = set()

    def take(self, places: list[TopicPartition]) -> None:
        """Read these partitions without joining a group."""
        self.consumer.assign(places)
        for place in places:
            self.consumer.seek(place, self._begins[place])
        self.joined = True

    def join(self, topic: str) -> None:
        """Join the group and read the partitions that it assigns."""
        from kafka import ConsumerRebalanceListener

        reader = self

        class Listener(ConsumerRebalanceListener):  # type: ignore[misc]  # a class of an untyped library
            """The client calls this on its own thread, where nothing may block."""

            def on_partitions_revoked(self, revoked: Any) -> None:
                reader.fresh.difference_update(revoked)  # printed records are committed already

            def on_partitions_assigned(self, assigned: Any) -> None:
                reader.joined = True
                reader.fresh.update(assigned)
                reader.consumer.pause(*assigned)

        self.consumer.subscribe([topic], listener=Listener())

    def settle(self) -> None:
        """Start new partitions at the committed offset of the group, or else at the position that the user gave."""
        for place in sorted(self.fresh):
            if self.consumer.committed(place) is None and place in self._begins:
                self.consumer.seek(place, self._begins[place])
            self.consumer.resume(place)
            self.fresh.discard(place)

    def run(self, out: _Writer) -> None:
        """Print until the end and commit the printed records. Then commit the end, because control records are not printed."""
        while not out.full and not self._at_end():
            polled = self.consumer.poll(timeout_ms=POLL_MS)
            self.settle()
            done = {place: self._print(out, place, batch) for place, batch in polled.items()}
            if done:
                out.flush()
                self._commit(done)
        if self._ends is not None and not out.full:
            self._commit({place: self._ends[place] for place in self.consumer.assignment() if place in self._ends})

    def _print(self, out: _Writer, place: TopicPartition, batch: list[Any]) -> int:
        """Print a batch up to the end and the limit. Return the offset of the next record to print."""
        end = None if self._ends is None else self._ends.get(place)
        for record in batch:
            if out.full or (end is not None and record.offset >= end):
                return int(record.offset)
            out.write(record)
        return int(self.consumer.position(place))

    def _at_end(self) -> bool:
        if self._ends is None or not self.joined or self.fresh:
            return False
        return all(
            self._ends.get(place, 0) <= self._begins.get(place, 0) or self.consumer.position(place) >= self._ends[place]
            for place in self.consumer.assignment()
            if place in self._ends
        )

    def _commit(self, done: dict[TopicPartition, int]) -> None:
        if not self._commits:
            return
        from kafka.errors import CommitFailedError
        from kafka.structs import OffsetAndMetadata

        try:
            self.consumer.commit({place: OffsetAndMetadata(offset, "", -1) for place, offset in done.items()})
        except CommitFailedError:
            printing.problem("the group assigned the partitions to another member: some records may be printed again")
