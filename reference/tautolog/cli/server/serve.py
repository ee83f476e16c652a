"""`tautolog serve`: run one broker until it gets a signal."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import click

from tautolog.cli import errors, option_types, printing
from tautolog.cli.addresses import parse_address
from tautolog.cli.errors import BUG, DISK_FAILED, DISK_REFUSED, DONE, Usage
from tautolog.cli.lasting import lasting_imports
from tautolog.cli.server import service
from tautolog.cli.server.development import DevelopmentOptions, development_options
from tautolog.cli.server.observing import ObservingOptions, observing_options
from tautolog.client.config_files import read_settings
from tautolog.common import standard_error, values
from tautolog.common.passwords import has_value, only_name
from tautolog.net.disk.directory import Refused

POLICIES = ("never", "interval", "always")
"""The values of `--fsync`."""


class _Serve(click.Command):
    """Only the words after `--` are a command, so that a stray word is not run as one."""

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        return [*super().collect_usage_pieces(ctx), "[-- COMMAND...]"]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if "--" in args:
            end = args.index("--")
            ctx.meta[__name__] = args[:end], args[end + 1 :]
            args = args[:end]
        return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> object:
        if __name__ not in ctx.meta:
            return self._serve(ctx)
        options, command = ctx.meta.pop(__name__)
        if not command:
            # Scripts end their options in this way, as in `serve -- "$@"`.
            printing.problem("no command follows --, so the broker runs until it is stopped")
            return self._serve(ctx)
        from tautolog.cli.server import with_command

        return with_command.run(options, command, child=ctx.params["child"])

    def _serve(self, ctx: click.Context) -> object:
        """Other commands exit with 74 for a full disk. Here that code means a failed sync, which needs a reboot."""
        try:
            with service.handling_hangups():
                return super().invoke(ctx)
        except (Usage, OSError) as error:
            if not errors.comes_from_disk(error):
                raise
            printing.failure(str(error))
            return DISK_REFUSED


@click.command(cls=_Serve)
@click.option("--data", type=option_types.Path(path_type=Path), help="Data directory.  [default: ./tautolog-data]")
@click.option(
    "--listen", metavar="HOST:PORT", help="Address to listen on. Port 0 picks a free port.  [default: 127.0.0.1:9092]"
)
@click.option(
    "--advertise",
    metavar="HOST:PORT",
    help="Address that clients connect to; with --brokers, one for each broker: HOST:PORT,...  "
    "[default: the address of --listen]",
)
@click.option(
    "--fsync",
    type=click.Choice(POLICIES),
    help="When to sync data to disk. 'always' syncs before a record is acknowledged.  "
    "[default: always; interval with --dev or temporary data]",
)
@click.option(
    "--fsync-interval-ms",
    type=option_types.Milliseconds(1),
    help="Time between syncs with --fsync interval.  [default: 1000]",
)
@click.option(
    "--set",
    "given",
    metavar="NAME=VALUE",
    multiple=True,
    callback=lambda _context, _option, pairs: read_pairs(pairs),  # before click shows a value as an extra argument
    help="Set a broker config by its Kafka name. Repeatable.",
)
@click.option(
    "--config",
    type=option_types.Path(path_type=Path),
    help="Read broker configs from a file: TOML, or NAME=VALUE lines.",
)
@click.option(
    "--from-env",
    is_flag=True,
    help="Read broker configs from the KAFKA_* variables of Apache Kafka's or Bitnami's image. They override --config.",
)
@click.option(
    "--brokers",
    type=click.IntRange(1, 99),
    help="Run a cluster of this many brokers, each in its own process. Increase the number to expand an existing cluster.",
)
@click.option("--racks", metavar="RACK,...", help="With --brokers: racks to assign to the brokers, round-robin.")
@click.option(
    "--remote-storage",
    metavar="URL",
    help="Object store for the old segments of topics with remote.storage.enable=true: s3://BUCKET/PREFIX, gs://, az://, or a directory.",
)
@click.option(
    "--started-file",
    type=option_types.Path(path_type=Path),
    metavar="FILE",
    help="Create this file at the first start. Once it exists, refuse an empty data directory, whose disk may not be "
    "mounted. Keep it on another disk.",
)
@development_options
@observing_options
def serve(
    *,
    data: Path | None,
    listen: str | None,
    advertise: str | None,
    fsync: str | None,
    fsync_interval_ms: int | None,
    given: dict[str, str],
    config: Path | None,
    from_env: bool,
    brokers: int | None,
    racks: str | None,
    remote_storage: str | None,
    started_file: Path | None,
    development: DevelopmentOptions,
    observing: ObservingOptions,
) -> int:
    """Run a broker for any Kafka client.

    When the broker is ready, it prints one line with its address on standard output. The log goes to standard error. Ctrl-C or SIGTERM
    stops the broker. SIGHUP does so only in a terminal, and without nohup. Exit codes: 0 stopped, 64 usage error, 70 a bug in tautolog,
    74 a sync failed, 75 the disk is full or its data cannot be used.

    With `-- COMMAND`, the broker runs until COMMAND exits, by default on a free port, with temporary data and --log-level warning. The
    broker and registry addresses are passed in KAFKA_BOOTSTRAP_SERVERS and SCHEMA_REGISTRY_URL, and replace {bootstrap} and
    {schema_registry}. Signals are forwarded to COMMAND, and its exit code is returned.
    """
    standard_error.buffer()  # the warnings about the configs come before the log
    development.begin()
    with lasting_imports():
        from tautolog.cli.server import spellings, topics
        from tautolog.cli.server.environment import read_environment, unused_volumes
        from tautolog.core import forgotten_configs
        from tautolog.core.configs.broker import BrokerConfig
        from tautolog.core.runtime.ports import StorageError, SyncFailed
        from tautolog.core.runtime.store_calls import URL
        from tautolog.local import node_file
        from tautolog.net.options import combine, read_listeners
        from tautolog.net.run import run
        from tautolog.net.server.node import Fsync
        from tautolog.net.server.server import DiskTooSlow

    if from_env and brokers is not None:
        raise Usage("--from-env configures a single node: leave out --brokers")
    if started_file is not None and brokers is not None:
        raise Usage("--started-file is for a single node: leave out --brokers")
    try:
        written = read_environment(os.environ, config, printing.problem) if from_env else read_settings(config)
        if config is not None:
            chosen = data or (Path(given["log.dirs"]) if "log.dirs" in given else None)
            with _refusals():
                written = node_file.placed(config, written, chosen, printing.problem)
        overridden = {name: written[name] for name in given if name in written and name in forgotten_configs.NAMES}
        written |= given
        settings = {name: spellings.config(name, text, printing.problem) for name, text in written.items()}
    except ValueError as error:
        raise Usage(str(error)) from None
    for name, text in overridden.items():
        with suppress(ValueError):  # the next start refuses such a line
            overridden[name] = spellings.config(name, text, lambda _warning: None)
    if fsync is not None:
        settings["fsync"] = fsync
    settings |= development.defaults(settings, brokers or 1)
    topic_texts = topics.of_variables(os.environ) if from_env or development.dev else []
    shrinkable = {topic.name for topic in topics.read_variable(topic_texts)}
    shrinkable -= {topic.name for topic in topics.read(development.topics)}
    topic_texts += development.topics
    first_topics = topics.read(topic_texts)
    for warning in topics.surprises(topic_texts):
        printing.problem(warning)
    if brokers is not None:
        topics.check_replicas(first_topics, settings, brokers)
    data, listen = development.place(data, listen, settings)
    settings |= development.defaults_of_data(settings)
    if overridden:
        settings[forgotten_configs.OVERRIDDEN] = json.dumps(overridden)
    listen, advertise = (text and ",".join(map(values.plain_address, text.split(","))) for text in (listen, advertise))
    policy, interval_ms = syncing(settings, fsync_interval_ms)
    paths = {URL: remote_storage or settings.get(URL), "audit.log": observing.audit_log or settings.get("audit.log")}
    if remote_storage is not None or settings.get(URL):
        settings[URL] = store_url(settings[URL] if remote_storage is None else remote_storage)
    observing.take(settings, brokers or 1)

    def check_places(directory: Path) -> None:
        if not development.child:  # the data of a test may be temporary
            service.check_places({"log.dirs": directory, URL: settings.get(URL), "audit.log": observing.audit_log})

    if brokers is not None:
        from tautolog.local.brokers import Plan, serve_all

        complaint = BrokerConfig.check(settings)
        if complaint is not None:
            raise Usage(complaint)
        for name in ("broker.id", "controller.quorum.bootstrap.servers", "metadata.log.dir"):
            if settings.get(name, "") not in {"", "-1"}:
                raise Usage(f"--set {name}: --brokers sets this config for each broker; leave it out")
        with _refusals():
            first = read_listeners(settings, listen, None)[0][0]
        observing.check_console(settings, first.name)
        host, port = first.address
        place = Path(data or "tautolog-data").absolute()
        in_racks = tuple(filter(None, map(str.strip, (racks or "").split(","))))
        addresses = tuple(parse_address("--advertise", one) for one in advertise.split(",")) if advertise else ()
        if addresses and len(addresses) != brokers:
            raise Usage(f"--advertise {advertise}: --brokers {brokers} needs {brokers} addresses, separated by commas")
        plan = Plan(place, host, port, brokers, in_racks, addresses, settings, policy, interval_ms, observing.log_level)
        plan = plan._replace(
            own=observing.configs(brokers),
            relative=tuple(name for name, path in paths.items() if node_file.is_relative(path or "")),
            arguments=tuple(f"--topic={text}" for text in topic_texts),
            outlive=not development.child,
        )
        check_places(place)
        observing.start_log(place)
        development.tell_defaults()
        nodes = [place / str(number) for number in range(1, brokers + 1)]
        with _refusals():
            return serve_all(
                plan,
                partial(errors.run, click.get_current_context().find_root().command),
                partial(development.ready, observing, settings, place, nodes),
            )
    if racks is not None:
        raise Usage("--racks needs --brokers")
    with _refusals(from_env=from_env):
        options = combine(settings, data, listen, advertise, printing.problem)
    for warning in unused_volumes(options.data) if from_env else ():
        printing.problem(warning)
    options = options._replace(fsync=Fsync(policy), fsync_interval_ms=interval_ms, started_file=started_file)
    options = options._replace(metrics=observing.metrics_address, slow_request_ms=observing.slow_request_ms)
    options = options._replace(topics=first_topics, shrinkable_topics=frozenset(shrinkable))
    if development.dev and options.in_cluster:
        raise Usage(
            "--dev is for a single broker or for --brokers, but these configs name other nodes: leave out --dev"
        )
    if observing.console and not options.clients:
        raise Usage("--console needs a broker, because a node with process.roles=controller does not serve clients")
    observing.check_console(dict(options.settings), options.listener)
    check_places(options.data)
    observing.start_log(options.data, options.node_id if options.voters or options.bootstrap_servers else None)
    development.tell_defaults()
    development.notifier.extend_while_working()
    ready = partial(development.ready, observing, settings, options.data, [options.data])
    with _refusals(from_env=from_env):
        ended = run(options, ready, partial(development.notifier.started, "waiting for the cluster"))
    if isinstance(ended, DiskTooSlow):
        standard_error.drain()
        os._exit(DONE)  # Python would wait for the threads that sync files, which cannot be stopped
    if isinstance(ended, SyncFailed):
        return DISK_FAILED
    if isinstance(ended, StorageError):
        return DISK_REFUSED
    return DONE if ended is None else BUG


@contextmanager
def _refusals(*, from_env: bool = False) -> Iterator[None]:
    """A broker that refuses to start was used wrongly."""
    from tautolog.cli.server.environment import with_variables

    try:
        yield
    except Refused as refusal:
        raise Usage(with_variables(str(refusal), os.environ) if from_env else str(refusal)) from None


def store_url(text: str) -> str:
    """Check the address of an object store, and make that of a directory absolute."""
    from tautolog.net.stores.store import StoreError, normal_url

    try:
        return normal_url(text)
    except StoreError as error:
        raise Usage(f"--remote-storage: {error}") from None


def syncing(settings: dict[str, str], interval_ms: int | None = None) -> tuple[str, int]:
    """Take the configs `fsync` and `fsync.interval.ms` out of the settings. `interval_ms` overrides the second one.

    >>> syncing({"fsync": "interval"}, 500)
    ('interval', 500)
    """
    has_interval = interval_ms is not None or "fsync.interval.ms" in settings
    if has_interval and "fsync" not in settings:
        printing.problem("the time between syncs has no effect without --fsync interval, because the default is always")
    policy = settings.pop("fsync", "always")
    if policy not in POLICIES:
        raise Usage(f"fsync={policy}: choose {', '.join(POLICIES)}")
    milliseconds = settings.pop("fsync.interval.ms", "1000")
    if not milliseconds.isdecimal() or int(milliseconds) == 0:
        raise Usage(f"fsync.interval.ms={milliseconds}: expected a number of milliseconds, at least 1")
    return policy, interval_ms or int(milliseconds)


def read_pairs(pairs: tuple[str, ...]) -> dict[str, str]:
    """Read the values of `--set`."""
    settings = {}
    for pair in pairs:
        name, equals, text = pair.partition("=")
        if not equals or has_value(name):
            raise Usage(f"--set {only_name(pair)}: write NAME=VALUE, for example --set num.partitions=3")
        settings[name.strip()] = text.strip()
    return settings
