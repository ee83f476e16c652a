"""The `tautolog` command. A subcommand is imported when it is called, so that `--help` stays fast."""

from __future__ import annotations

from difflib import get_close_matches
from importlib import import_module
from typing import Any

import click

from tautolog import __version__
from tautolog.cli import windows
from tautolog.cli.errors import UNKNOWN, Problem, Usage, abandon_output, run
from tautolog.cli.lasting import lasting_imports, own_process
from tautolog.client.errors import Failed, InvalidInput

SECTIONS = {
    "Prove, simulate and replay": {
        "prove": ("evidence.prove", "Prove that the models satisfy their guarantees at any size."),
        "explore": ("evidence.explore", "Visit every state of a small model and print the shortest trace of a bug."),
        "simulate": ("evidence.simulate", "Run the broker in the simulator, inject faults, and check the result."),
        "replay": ("evidence.replay", "Replay a saved failure in the simulator."),
        "conform": ("evidence.conform", "Check a recorded trace against a model."),
        "bugs": ("evidence.bugs", "Show known bugs in Kafka, Raft and workers, each with its shortest trace."),
    },
    "Test a broker": {
        "test-broker": ("testing.broker.command", "Test any Kafka broker, and print a verdict for each guarantee."),
        "demo": ("testing.demo", "Kill a broker under load, then check that nothing is lost."),
        "record": (
            "testing.record",
            "Run a workload on any Kafka cluster during faults, then check that nothing is lost.",
        ),
        "check": ("testing.check", "Check the history of a run: yours, Jepsen's or Tautolog's."),
        "convert": ("testing.convert", "Convert a history to another format."),
    },
    "Run a broker": {
        "serve": ("server.serve", "Run a broker for any Kafka client."),
        "cluster": (
            "operating.cluster",
            "Show a cluster, check its health, reassign partitions, and change voters and configs.",
        ),
        "top": ("operating.top", "Show the busiest topics and clients, and consumer lag."),
        "console": ("operating.console", "Serve a web console for topics, records, groups and dead letters."),
        "user": ("access.user", "Add, list and delete users."),
        "acl": ("access.acl", "Add, list and delete ACLs."),
        "quota": ("access.quota", "Set, list and delete the quotas of users, client ids and addresses."),
        "tenant": ("access.tenant", "Add, list and delete tenants: users with their own prefix and quotas."),
        "features": ("operating.features", "Show and change the feature levels of a cluster."),
        "fsck": ("server.fsck", "Check a data directory for corruption, and predict data loss at startup."),
        "recover": ("server.recover", "Recover a cluster that has lost a majority of its voters' disks."),
    },
    "Test your application": {
        "test": (
            "testing.application.command",
            "Inject faults into your program, and check that it loses no message.",
        ),
        "experiment": ("testing.experiment", "Answer a question about message queues with measurements."),
    },
    "Use topics": {
        "topic": ("topics.topic", "Create, list, describe, alter and delete topics."),
        "produce": ("topics.produce", "Write records to a topic."),
        "consume": ("topics.consume", "Print the records of a topic."),
        "group": ("topics.group", "List, describe, reset and delete groups of all types."),
        "transaction": ("topics.transaction", "List, describe and abort transactions."),
        "backup": ("topics.backup", "Back up a topic's records and configs to a file."),
        "restore": ("topics.backup", "Create a topic from a backup."),
    },
    "Run workers": {
        "work": ("workers.work", "Run a worker: handlers in a consumer group."),
        "route": ("workers.route", "Route records to other topics according to a rules file, exactly once."),
        "dead-letters": ("workers.dead_letters", "List, show and redrive messages that no handler could process."),
        "keys": ("workers.keys", "List, retry and give up the keys that wait in a group's workers."),
    },
}
"""The sections of the help. In each: command name -> its module in this package and its help line. The click command has the same name."""
COMMANDS = {name: entry for section in SECTIONS.values() for name, entry in section.items()}


class LazyCommands(click.Group):
    """A click group that imports a command when it is needed."""

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002  # click's signature
        """Return the names in the order of the table."""
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:  # noqa: ARG002  # click's signature
        if cmd_name not in COMMANDS:
            return None
        if cmd_name in windows.POSIX_ONLY:
            windows.require_posix(f"the command {cmd_name}")
        with lasting_imports():
            module = import_module(f"tautolog.cli.{COMMANDS[cmd_name][0]}")
        command: click.Command = getattr(module, cmd_name.replace("-", "_"))
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Suggest a command for a mistyped one. Click suggests only among the commands that are already imported."""
        name = args[0]
        is_unknown = name not in COMMANDS and not name.startswith("-")
        short_name = name.lower().removeprefix("kafka-").removeprefix("console-")  # as in kafka-console-consumer
        if "-group" in short_name:  # by its spelling, consumer-groups is closer to `consume`
            short_name = "group"
        if is_unknown and not ctx.resilient_parsing and (similar := get_close_matches(short_name, COMMANDS, 1)):
            ctx.fail(f"No such command {name!r}. Did you mean {similar[0]!r}?")
        return super().resolve_command(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        """Call the command, and give the errors of the client their exit codes. If the reader of its output has gone, the result is unknown."""
        try:
            return super().invoke(ctx)
        except BrokenPipeError:  # click would exit with 1, which means "violated"
            abandon_output()
            return UNKNOWN
        except InvalidInput as error:
            raise Usage(error.message) from None
        except Failed as error:
            raise Problem(error.message) from None

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002  # click's signature
        """List the commands without importing them."""
        width = max(map(len, COMMANDS))
        for title, section in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), text) for name, (_, text) in section.items()])


@click.command(cls=LazyCommands, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__, prog_name="tautolog")
def tautolog() -> None:
    """Tautolog is a message queue with Kafka's protocol, with proved models and a broker whose failures you can replay.

    You can prove the models, run the broker in a deterministic simulator, and replay a failure exactly. The same broker
    runs over TCP. Other commands test any Kafka broker, test your application, and run workers.

    Exit codes: 0 success, or the checked guarantees hold; 1 violated, or the cluster rejected the request; 2 unknown; 64 usage error;
    70 a bug in tautolog; 74 a disk is full or has failed.
    """


def main() -> None:
    """Run the command line."""
    own_process()
    run(tautolog)
