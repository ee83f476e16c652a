"""`tautolog backup` and `tautolog restore`: copy a topic of any Kafka cluster into a file, and from the file into a new topic.

A restore checks the whole file before it changes the cluster.
"""

from __future__ import annotations

import shutil
import sys
import tempfile
from contextlib import suppress
from functools import partial
from typing import IO

import click

from tautolog.cli import option_types, printing
from tautolog.cli.errors import Usage
from tautolog.cli.interrupts import sigterm_as_ctrl_c
from tautolog.cli.remote import cluster_options, pairs
from tautolog.cli.windows import require_posix
from tautolog.client import backup as backups
from tautolog.client import backup_file
from tautolog.client.backup_file import Header
from tautolog.client.cluster import Cluster
from tautolog.client.restore import restore as restore_file


@click.command()
@click.argument("topic")
@click.argument("file", type=option_types.Path(dir_okay=False, allow_dash=True))
@cluster_options
@sigterm_as_ctrl_c()
def backup(topic: str, file: str, *, cluster: Cluster) -> None:
    """Back up the records and configs of TOPIC to a new FILE. `-` is standard output.

    The backup contains all records that were committed when it started, with their keys, headers, timestamps and partitions.
    It waits up to two minutes for the transactions that were open then.
    """
    cluster.ignore("auto.offset.reset", "group.id", "isolation.level")
    if file != "-":
        with backups.new_file(file) as out:
            count = backups.save(cluster, topic, out)
    elif sys.stdout.isatty():
        raise Usage("a backup is binary data: name a file, or redirect standard output")
    else:
        count = backups.save(cluster, topic, sys.stdout.buffer)
        sys.stdout.buffer.flush()
    printing.line(f"saved {printing.count(count, 'record')} of topic {topic}", err=file == "-")


def _file_or_topic(context: click.Context, parameter: click.Parameter, value: str) -> IO[bytes] | str:
    if context.params.get("remote_storage") is not None:
        return value
    file: IO[bytes] = option_types.File("rb").convert(value, parameter, context)
    return file


@click.command()
@click.argument("file", callback=_file_or_topic, shell_complete=click.File().shell_complete)
@click.option(
    "--remote-storage",
    metavar="URL",
    is_eager=True,
    help="Restore from the object store of another cluster. FILE is then the name of a topic.",
)
@click.option(
    "--source",
    metavar="CLUSTER[/ID]",
    help="With --remote-storage: the topic to restore, if the store has several with this name.",
)
@click.option(
    "--offsets",
    metavar="PARTITION:START:END",
    multiple=True,
    help="With --remote-storage: restore only these offsets of a partition. START or END may be empty. Repeatable.",
)
@click.option(
    "--foreign",
    is_flag=True,
    help="With --remote-storage: use the segments of the cluster that owned the store before `cluster adopt-store`.",
)
@click.option("--topic", metavar="NAME", help="Name of the new topic.  [default: as in the backup]")
@click.option(
    "--replication-factor", type=click.IntRange(1), help="Replicas per partition.  [default: as in the backup]"
)
@click.option("--config", "configs", metavar="NAME=VALUE", multiple=True, help="Set a topic config. Repeatable.")
@click.option("--delete-config", "dropped", metavar="NAME", multiple=True, help="Omit a saved config. Repeatable.")
@click.option("--check", is_flag=True, help="Only check that the file or the store is complete. This needs no cluster.")
@cluster_options
@sigterm_as_ctrl_c()
def restore(
    file: IO[bytes] | str,
    *,
    cluster: Cluster,
    remote_storage: str | None,
    source: str | None,
    offsets: tuple[str, ...],
    foreign: bool,
    topic: str | None,
    replication_factor: int | None,
    configs: tuple[str, ...],
    dropped: tuple[str, ...],
    check: bool,
) -> None:
    """Create a topic from the backup in FILE. `-` is standard input.

    Records keep their partition and their order. Offsets restart at 0.

    With --remote-storage, the topic keeps its original offsets, and is restored up to its last uploaded segment. Its objects are copied
    to the new cluster's store. After an interruption, run the command again to resume.
    """
    name, changes = file if isinstance(file, str) else getattr(file, "name", "<stdin>"), pairs(configs, "--config")
    if check and (topic or replication_factor or configs or dropped):
        raise Usage("--check creates no topic: leave out the options for the new topic")
    configs_from = partial(_configs, name, changes, dropped)
    is_retention_chosen = "retention.ms" in changes
    if isinstance(file, str):
        require_posix("--remote-storage")
        from tautolog.cli.topics import remote_restore

        assert remote_storage is not None
        options = remote_restore.RestoreOptions(
            remote_storage,
            file,
            source,
            offsets,
            check,
            topic,
            replication_factor,
            configs_from,
            foreign,
            is_retention_chosen,
        )
        remote_restore.restore(cluster, options)
        return
    if source or offsets:
        raise Usage("--source and --offsets need --remote-storage")
    if foreign:
        raise Usage("--foreign needs --remote-storage")
    if not file.seekable():  # the file is read twice
        copy = click.get_current_context().with_resource(tempfile.TemporaryFile())  # noqa: SIM115  # click closes it
        try:
            shutil.copyfileobj(file, copy)
            copy.flush()
        except OSError as error:
            with suppress(OSError):  # a later close would try to write the rest, and replace this error
                copy.close()
            raise Usage(
                f"{name} cannot be copied to {tempfile.gettempdir()}: {error.strerror}; name a file instead of a pipe, or set TMPDIR to another folder"
            ) from error
        file = copy
    try:
        content = backup_file.verify(file, name)
    except MemoryError:
        raise Usage(f"{name}: not enough memory to load one of its records") from None
    saved, records = content.header, printing.count(content.records, "record")
    if check:
        printing.line(
            f"{name} is complete: topic {saved.topic}, {printing.count(saved.partitions, 'partition')}, {records}"
        )
        return
    configs_from(saved.inherited | saved.configs)  # it refuses a name that the backup lacks
    wanted = Header(
        topic or saved.topic,
        saved.partitions,
        replication_factor or saved.replication_factor,
        _without(saved.configs, dropped) | changes,
        _without(saved.inherited, dropped),
    )
    restore_file(cluster, file, name, content, wanted, is_retention_chosen=is_retention_chosen)
    printing.line(f"restored {records} to topic {wanted.topic}")


def _configs(name: str, changes: dict[str, str], dropped: tuple[str, ...], saved: dict[str, str]) -> dict[str, str]:
    """Return the configs of the new topic."""
    for key in dropped:
        if key not in saved:
            known = f"only these configs: {', '.join(sorted(saved))}" if saved else "no configs"
            raise Usage(f"--delete-config {key}: {name} has {known}")
    return _without(saved, dropped) | changes


def _without(configs: dict[str, str], dropped: tuple[str, ...]) -> dict[str, str]:
    return {key: value for key, value in configs.items() if key not in dropped}
