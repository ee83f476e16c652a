"""`tautolog route FILE`: copy records to other topics by the rules of a file."""

from __future__ import annotations

import gc
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from tautolog.cli import option_types, printing
from tautolog.cli.errors import Usage
from tautolog.cli.lasting import lasting_imports
from tautolog.cli.workers.work_launch import launch, worker_options


@click.command()
@click.argument("file", type=option_types.Path(path_type=Path))
@click.option("--check", is_flag=True, help="Only check the file, and print the targets of each source.")
@click.option(
    "--partitioner",
    type=click.Choice(["murmur2_random", "consistent_random"]),
    default="murmur2_random",
    show_default=True,
    help="Hash keys as Kafka's Java client does, or as librdkafka and confluent-kafka do by default.",
)
@worker_options
@click.pass_context
def route(context: click.Context, /, file: Path, *, check: bool, partitioner: str, **options: Any) -> None:
    """Copy each record of a topic to the topics whose rule matches, exactly once.

    FILE is a TOML file with group = "NAME" and one [[route]] table per rule. A rule has `from`, `to`, and a condition: `key`,
    `key_pattern`, `headers`, `header_patterns`, `everything` or `otherwise`. A record that matches no route becomes a dead letter.
    SIGTERM or Ctrl-C stops the command cleanly.
    """
    try:
        with lasting_imports():
            from tautolog.worker import UsageError
            from tautolog.worker.routes import copying
            from tautolog.worker.routes.file import read
    except ImportError as error:
        raise Usage(str(error)) from error

    try:
        routes = read(file)
    except UsageError as error:
        raise Usage(str(error)) from error
    if check:
        for source, targets in routes.targets.items():
            printing.line(f"{source} -> {', '.join(targets) or 'no topic'}")
        return
    gc.set_threshold(copying.COLLECT_AFTER)
    arguments = ["route", str(file.absolute())]
    chosen = {}
    if context.get_parameter_source("partitioner") is not ParameterSource.DEFAULT:
        arguments += ["--partitioner", partitioner]
        chosen["partitioner"] = partitioner
    context.exit(launch(lambda: [copying.worker_for(routes, kafka=chosen)], arguments, **options))
