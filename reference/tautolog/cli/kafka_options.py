"""What to write in place of the well-known options of Kafka's tools.

These options are not accepted, because many have another form here. Click's own suggestion goes by the spelling, and
would offer `--format` for `--formatter`, but nothing for `--from-beginning`.
"""

from __future__ import annotations

from typing import Final

import click

_OF_CLIENTS: Final = {
    "--bootstrap-server": "--bootstrap HOST:PORT",
    "--bootstrap-servers": "--bootstrap HOST:PORT",
    "--broker-list": "--bootstrap HOST:PORT",
    "--zookeeper": "--bootstrap HOST:PORT, with the address of a broker",
    "--consumer.config": "--command-config FILE",
    "--producer.config": "--command-config FILE",
    "--consumer-property": "-X NAME=VALUE",
    "--producer-property": "-X NAME=VALUE",
    "--command-property": "-X NAME=VALUE",
}
"""For each command that has the option with which the advice begins."""

_OF_COMMANDS: Final = {
    "serve": {"--port": "--listen 127.0.0.1:PORT", "--host": "--listen HOST:9092", "--override": "--set NAME=VALUE"},
    "consume": {
        "--topic": "`tautolog consume TOPIC`",
        "--from-beginning": "--from earliest, which is the default",
        "--offset": "--from OFFSET",
        "--max-messages": "--max N",
        "--isolation-level": "--isolation LEVEL",
        "--property": r"--format, as in --format '%k %s\n' for keys and values",
    },
    "produce": {
        "--topic": "`tautolog produce TOPIC`",
        "--property": "--key-separator S for keys, or --header NAME=VALUE",
        "--request-required-acks": "--acks",
        "--compression-codec": "--compression CODEC",
    },
    "topic": {f"--{verb}": f"`tautolog topic {verb}`" for verb in ("create", "list", "describe", "alter", "delete")},
    "topic create": {"--topic": "`tautolog topic create NAME`"},
    "topic describe": {
        "--topic": "`tautolog topic describe NAME`",
        "--under-replicated-partitions": "`tautolog cluster health`",
    },
    "topic alter": {"--topic": "`tautolog topic alter NAME`", "--add-config": "--config NAME=VALUE"},
    "topic delete": {"--topic": "`tautolog topic delete NAME`"},
    "group": {
        **{f"--{verb}": f"`tautolog group {verb}`" for verb in ("list", "describe", "delete")},
        "--reset-offsets": "`tautolog group reset`",
    },
    "group describe": {"--group": "`tautolog group describe GROUP`"},
    "group delete": {"--group": "`tautolog group delete GROUP`"},
    "group reset": {
        "--group": "`tautolog group reset GROUP`",
        "--to-earliest": "--to earliest",
        "--to-latest": "--to latest",
        "--to-offset": "--to OFFSET",
        "--to-datetime": "--to TIME",
        "--by-duration": "--to AGE, such as 2h",
        "--execute": "the command without it; only --dry-run changes nothing",
    },
    "acl": {"--add": "`tautolog acl add`", "--list": "`tautolog acl list`", "--remove": "`tautolog acl delete`"},
    "acl add": {
        "--allow-principal": "`tautolog acl add PRINCIPAL`",
        "--deny-principal": "`tautolog acl add PRINCIPAL --deny`",
        "--resource-pattern-type": "--prefix for prefixed names",
    },
}


def replacement(context: click.Context, option: str) -> str | None:
    """Return what to use for an option that the command of `context` lacks, or None if Kafka's tools lack it too."""
    command = context.command_path.partition(" ")[2]
    if option in _OF_COMMANDS.get(command, {}):
        return _OF_COMMANDS[command][option]
    if option not in _OF_CLIENTS:
        return None
    advice = _OF_CLIENTS[option]
    if isinstance(context.command, click.Group):  # Kafka's tools take the address before the action
        return f"{advice} at the end of the command"
    has_option = any(advice.split()[0] in parameter.opts for parameter in context.command.params)
    return advice if has_option else None
