"""The options of `tautolog serve` that replace a container: topics, a schema registry, quick defaults, and a life as a child process.

Each part is imported only if its option is given, so that a plain start stays fast.
"""

from __future__ import annotations

import functools
import json
import logging
import os
import signal
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import attrs
import click

from tautolog.cli import option_types, printing
from tautolog.cli.addresses import parse_address
from tautolog.cli.errors import Usage
from tautolog.cli.server.observing import ObservingOptions, free_addresses
from tautolog.common.systemd import Notifier
from tautolog_files.outputs import FileKind, require_replaceable

if TYPE_CHECKING:
    from tautolog.cli.server.child import Parent

READY_FILE: Final = "TAUTOLOG_READY_FILE"
_ADDRESSES: Final = FileKind("the ready file of an earlier run", rb'\{"bootstrap"')
_LATE_SYNCS: Final = {"fsync": "interval"}
_log = logging.getLogger("tautolog")


def development_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options. The command gets them as one `development` argument."""

    @click.option(
        "--dev",
        is_flag=True,
        help="For development: groups start without a delay, a topic may ask for more replicas than there are brokers, "
        "and --fsync is interval.",
    )
    @click.option(
        "--topic",
        "topics",
        metavar="NAME[:PARTITIONS[:REPLICAS]][:CONFIG=VALUE…]",
        multiple=True,
        help="Create this topic before clients can connect, unless it exists. The node does not start if the existing "
        "topic lacks a retention or a cleanup policy with which this entry keeps more records. Repeatable. "
        "--dev and --from-env also read KAFKA_CREATE_TOPICS.",
    )
    @click.option(
        "--registry",
        metavar="HOST:PORT",
        help="Serve a schema registry for development and tests. Schemas are stored in the data directory.",
    )
    @click.option(
        "--child",
        is_flag=True,
        help="For tests: exit when the parent process does, and print the addresses as one line of JSON. Defaults to a free "
        "port and a data directory that is removed on exit.",
    )
    @click.option(
        "--ready-file",
        metavar="FILE",
        type=option_types.Output(_ADDRESSES, dir_okay=False),
        envvar=READY_FILE,
        show_envvar=True,
        help="When ready, write the addresses to this file as one line of JSON. The file is removed on exit.",
    )
    @functools.wraps(command)
    def wrapped(**options: Any) -> Any:
        development = DevelopmentOptions(
            **{field.name: options.pop(field.name) for field in attrs.fields(DevelopmentOptions) if field.init}
        )
        with development.cleanup:
            code = command(development=development, **options)
        if development.failure is not None:
            raise development.failure
        return code

    return wrapped


@attrs.define
class DevelopmentOptions:
    """The values of the options. `failure` is the reason why a broker that had started was stopped again."""

    dev: bool
    topics: tuple[str, ...]
    registry: str | None
    child: bool
    ready_file: Path | None
    cleanup: ExitStack = attrs.field(init=False, factory=ExitStack)
    notifier: Notifier = attrs.field(init=False, factory=Notifier)
    failure: Usage | None = attrs.field(init=False, default=None)
    _chosen: dict[str, str] = attrs.field(init=False, factory=dict)
    _has_temporary_data: bool = attrs.field(init=False, default=False)
    _chosen_for_data: dict[str, str] = attrs.field(init=False, factory=dict)
    _parent: Parent | None = attrs.field(init=False, default=None)

    def begin(self) -> None:
        """Do what cannot wait for the slow imports: note the parent, and remove the file of an earlier run."""
        if self.child:
            from tautolog.cli.server.child import Parent

            self._parent = Parent()
        if self.ready_file is not None:
            os.environ.pop(READY_FILE, None)  # the brokers of --brokers must not write it
            _remove(self.ready_file)
        if self.registry:
            free_addresses("--registry", self.registry, 1)

    def defaults(self, settings: Mapping[str, str], brokers: int) -> dict[str, str]:
        """Return the configs that `--dev` adds to these."""
        if not self.dev:
            return {}
        chosen = {"group.initial.rebalance.delay.ms": "0", "max.replication.factor": str(brokers), **_LATE_SYNCS}
        self._chosen = {name: value for name, value in chosen.items() if name not in settings}
        return self._chosen

    def defaults_of_data(self, settings: Mapping[str, str]) -> dict[str, str]:
        """Return the configs to add to these after `place`. Nobody reads temporary data after a power cut."""
        if self._has_temporary_data and "fsync" not in settings:
            self._chosen_for_data = dict(_LATE_SYNCS)
        return self._chosen_for_data

    def tell_defaults(self) -> None:
        """Log the chosen configs. Those of `--dev` are a warning, because they can cost replicas and records."""
        if self._chosen:
            _log.warning("--dev sets %s", " and ".join(map("=".join, self._chosen.items())))
        if self._chosen_for_data:
            _log.info("the data is temporary, so the broker runs with fsync=%s", self._chosen_for_data["fsync"])

    def place(
        self, data: Path | None, listen: str | None, settings: Mapping[str, str]
    ) -> tuple[Path | None, str | None]:
        """Return `--data` and `--listen`, with the defaults of `--child` for those that no option and no config sets."""
        if self.child and data is None and not {"log.dir", "log.dirs"} & settings.keys():
            from tautolog.cli.server.child import temporary_directory

            data = self.cleanup.enter_context(temporary_directory()) / "data"
            self._has_temporary_data = True
        if self.child and not listen and "listeners" not in settings:
            listen = "127.0.0.1:0"
        return data, listen

    def ready(
        self,
        observing: ObservingOptions,
        settings: Mapping[str, str],
        data: Path,
        nodes: Sequence[Path],
        bootstrap: str,
    ) -> None:
        """Start the registry and the console, and tell the addresses. `nodes` has the data directory of each broker."""
        try:
            observing.start_audit_log()
            registry = self._start_registry(nodes, settings)
        except Usage as failure:
            self.failure = failure
            os.kill(os.getpid(), signal.SIGTERM)  # an exception would skip the clean stop of the broker
            return
        observing.start_console(bootstrap, registry)
        addresses = {"bootstrap": bootstrap, "schema_registry": registry, "data": str(data), "pid": os.getpid()}
        if self.ready_file is not None:
            self.cleanup.callback(_remove, self.ready_file)
            try:
                self.ready_file.write_text(f"{json.dumps(addresses)}\n", encoding="utf-8")
            except OSError as error:
                _log.warning("--ready-file %s cannot be written: %s", self.ready_file, error.strerror)
        self.notifier.started(f"ready on {bootstrap}")
        if self._parent is None:
            printing.line(f"tautolog: ready on {bootstrap} (data in {data})")
        else:
            self._parent.follow()  # only now, because the brokers of --brokers are forks, and a fork must have no threads
            printing.line(json.dumps(addresses))

    def _start_registry(self, nodes: Sequence[Path], settings: Mapping[str, str]) -> str | None:
        if not self.registry:
            return None
        from tautolog.registry.server import CannotStart, serving

        try:
            server = self.cleanup.enter_context(serving(parse_address("--registry", self.registry), nodes))
        except CannotStart as error:
            raise Usage(f"--registry: {error}") from None
        _log.info("schema registry at %s", server.url)
        if not server.is_local and _restricts_clients(settings):
            _log.warning(
                "the schema registry at %s has no authentication, unlike the broker: anybody who can reach it can read, "
                "add and delete schemas; --registry 127.0.0.1:%d limits it to this machine",
                server.url,
                server.server_port,
            )
        return server.url.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:")


def _restricts_clients(settings: Mapping[str, str]) -> bool:
    """Whether a broker that has started with these configs authenticates or authorizes its clients."""
    from tautolog.net.options import read_listeners
    from tautolog.net.run import check_security

    configs = {name: text for name, text in settings.items() if name != "cluster.id"}
    listeners, _, _ = read_listeners(configs, None, None, clients=False)
    policies = check_security(configs, [listener.name for listener in listeners], None).policies
    return bool(configs.get("authorizer.class.name")) or any(policy.needs_login for policy in policies.values())


def _remove(file: Path) -> None:
    with suppress(OSError):
        if file.is_file() and not file.is_symlink():  # never a name such as /dev/stdout
            require_replaceable(file, _ADDRESSES)
            file.unlink()
