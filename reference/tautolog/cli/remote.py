"""The options of all commands that talk to a Kafka cluster. Such a command gets them as one `Cluster`."""

from __future__ import annotations

import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from tautolog.cli import option_types, printing
from tautolog.cli.errors import Usage
from tautolog.client import config_names
from tautolog.client import configs as client_config
from tautolog.client.cluster import Cluster
from tautolog.client.errors import ClientError
from tautolog.common import values
from tautolog.common.passwords import has_value, only_name

BOOTSTRAP: Final = "127.0.0.1:9092"


command_config_option = click.option(
    "--command-config",
    metavar="FILE",
    type=option_types.Path(path_type=Path),
    envvar="TAUTOLOG_COMMAND_CONFIG",
    show_envvar=True,
    help="Read client configs, such as TLS and SASL settings, from a file of NAME=VALUE lines.",
)


def cluster_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options `--bootstrap`, `--command-config` and `-X`. The command gets them as one `cluster` argument."""

    def wrapped(
        *args: Any, bootstrap: str, command_config: Path | None, properties: tuple[str, ...], **kwargs: Any
    ) -> Any:
        _check_texts(click.get_current_context())
        from_file, by_hand = client_config.read(command_config), config_names.standard(pairs(properties, "-X"))
        source = click.get_current_context().get_parameter_source("bootstrap")
        if source is ParameterSource.DEFAULT and "bootstrap.servers" not in from_file | by_hand:
            client_config.refuse_other_brokers(from_file)
        configured = from_file.get("bootstrap.servers", bootstrap)
        given = by_hand.pop("bootstrap.servers", configured if source is ParameterSource.DEFAULT else bootstrap)
        addresses = bootstrap if source is ParameterSource.COMMANDLINE else given
        if "://" in addresses:  # otherwise an SSL:// in the file still asks for security
            from_file.pop("bootstrap.servers", None)
        cluster = Cluster(addresses, by_hand, from_file, printing.problem, command_config)
        failed = False
        try:
            return command(*args, cluster=cluster, **kwargs)
        except (ClientError, click.ClickException) as error:
            failed = True  # perhaps before it has opened its clients
            # A new exception would lose the class, which decides the exit code.
            error.message = cluster.advise(error.message)  # type: ignore[misc]  # click declares it final
            raise
        finally:
            if not failed:
                cluster.warn_of_unused()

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
        help="Bootstrap servers.",
    )
    more = click.option(
        "-X",
        "properties",
        metavar="NAME=VALUE",
        multiple=True,
        callback=_check_pairs,
        help="Set a client config by its Kafka name, such as security.protocol=SASL_SSL. Repeatable.",
    )
    return named(command_config_option(more(wrapped)))


def without_subcommand(command: Callable[..., None]) -> Callable[..., None]:
    """Run the command only if no subcommand follows. A subcommand has its own options, and would ignore these."""

    @functools.wraps(command)
    def wrapped(**options: Any) -> None:
        context = click.get_current_context()
        if context.invoked_subcommand is None:
            command(**options)
            return
        for option in context.command.params:
            if context.get_parameter_source(option.name or "") is ParameterSource.COMMANDLINE:
                raise Usage(f"{option.opts[0]} must come after the subcommand {context.invoked_subcommand}")

    return wrapped


def option_or_config(cluster: Cluster, option: str, config: str, *, from_file: bool = True) -> Any:
    """Return the value of an option that a client config can set, too: first the option, then `-X`, the file, and the default."""
    context = click.get_current_context()
    configured = cluster.take(config, from_file=from_file)
    if configured is None or context.get_parameter_source(option) is not ParameterSource.DEFAULT:
        return context.params[option]
    kind = next(parameter.type for parameter in context.command.params if parameter.name == option)
    try:
        return kind.convert(configured, None, context)
    except click.BadParameter as error:
        raise Usage(f"the client config {config}: {error.message.rstrip('.')}") from None


def _check_pairs(_context: click.Context, option: click.Parameter, texts: tuple[str, ...]) -> tuple[str, ...]:
    """Refuse `-X NAME VALUE` before click does, because it would show the value as an extra argument."""
    for text in texts:
        pair(text, option.opts[0])
    return texts


def _check_texts(context: click.Context) -> None:
    """Refuse an argument that no request can carry. kafka-python would wait for ever for the answer."""
    for parameter in context.command.params:
        given = context.params.get(parameter.name or "")
        if parameter.type is click.STRING:
            for text in given if isinstance(given, tuple) else [given]:
                if isinstance(text, str) and text.encode(errors="replace").decode() != text:
                    raise Usage(f"{text} is not valid UTF-8")


def pair(text: str, option: str) -> tuple[str, str]:
    """Read NAME=VALUE."""
    name, equals, value = text.partition("=")
    may_be_secret = option in {"-X", "--set"}  # the configs of clients and brokers
    if not equals or not name or (may_be_secret and has_value(name)):
        raise Usage(f"{option} {only_name(text) if may_be_secret else text!r}: write NAME=VALUE")
    return name, value


def pairs(texts: tuple[str, ...], option: str) -> dict[str, str]:
    """Read the configs of a repeatable option. A duration or a size may have a unit."""
    try:
        return {name: values.config(name, value) for name, value in (pair(text, option) for text in texts)}
    except ValueError as error:
        raise Usage(f"{option} {error}") from None
