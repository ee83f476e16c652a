"""The options of all commands that talk to a Kafka cluster. Such a command gets them as one `Cluster`."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import click

from tautolog.cli import option_types, printing
from tautolog.cli.errors import Usage
from tautolog.client import configs as client_config
from tautolog.client.cluster import Cluster

BOOTSTRAP: Final = "127.0.0.1:9092"


command_config_option = click.option(
    "--command-config",
    metavar="FILE",
    type=option_types.Path(path_type=Path),
    envvar="TAUTOLOG_COMMAND_CONFIG",
    show_envvar=True,
    help="Read client configs from a file with lines NAME=VALUE, such as those for TLS and SASL.",
)


def cluster_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options `--bootstrap`, `--command-config` and `-X`. The command gets them as one `cluster` argument."""

    def wrapped(
        *args: Any, bootstrap: str, command_config: Path | None, properties: tuple[str, ...], **kwargs: Any
    ) -> Any:
        _check_texts(click.get_current_context())
        from_file = client_config.read(command_config)
        configured = from_file.pop("bootstrap.servers", bootstrap)
        if click.get_current_context().get_parameter_source("bootstrap") is click.core.ParameterSource.DEFAULT:
            bootstrap = configured
        return command(
            *args, cluster=Cluster(bootstrap, pairs(properties, "-X"), from_file, printing.problem), **kwargs
        )

    wrapped.__doc__ = command.__doc__
    wrapped.__name__ = command.__name__
    wrapped.__click_params__ = getattr(command, "__click_params__", [])  # type: ignore[attr-defined]  # click keeps the options here until the command is made
    named = click.option(
        "--bootstrap",
        metavar="HOST:PORT,…",
        default=BOOTSTRAP,
        envvar="TAUTOLOG_BOOTSTRAP",
        show_default=True,
        show_envvar=True,
        help="Addresses of brokers in the cluster.",
    )
    more = click.option(
        "-X",
        "properties",
        metavar="NAME=VALUE",
        multiple=True,
        help="Set a client config, by its name in Kafka, such as security.protocol=SASL_SSL. Repeatable.",
    )
    return named(command_config_option(more(wrapped)))


def _check_texts(context: click.Context) -> None:
    """Refuse an argument that no request can carry. kafka-python would wait for ever for the answer."""
    for parameter in context.command.params:
        given = context.params.get(parameter.name or "")
        if parameter.type is click.STRING:
            for text in given if isinstance(given, tuple) else [given]:
                if isinstance(text, str) and text.encode(errors="replace").decode() != text:
                    raise Usage(f"{text} is not valid UTF-8")


def pairs(texts: tuple[str, ...], option: str) -> dict[str, str]:
    """Read the NAME=VALUE texts of a repeatable option."""
    found = {}
    for text in texts:
        name, equals, value = text.partition("=")
        if not equals or not name:
            raise Usage(f"{option} {text!r}: write NAME=VALUE")
        found[name] = value
    return found
