"""`tautolog console`: a web page for any Kafka cluster.

The console is an ordinary client in its own process, also with `serve --console`. So it cannot block a broker, and the cluster
checks its login and its permissions. `access` decides who may use it, `application` answers the page, `watch` reads the cluster.
"""

from __future__ import annotations

import contextlib
import logging
import os
import signal
import sys
import threading
import time

import click

from tautolog.cli import logs, printing
from tautolog.cli.addresses import parse_address
from tautolog.cli.errors import Usage
from tautolog.cli.lasting import lasting_imports
from tautolog.cli.operating.top import metrics_option
from tautolog.cli.remote import cluster_options
from tautolog.cli.schemas import decoder_for, registry_option
from tautolog.cli.server.observing import FORMATS
from tautolog.client.cluster import Cluster


@click.command()
@click.option(
    "--listen", metavar="HOST:PORT", default="127.0.0.1:8080", show_default=True, help="Address to listen on."
)
@click.option(
    "--console-write",
    "--write",
    "write",
    is_flag=True,
    help="Let the console send records, create, change and delete topics, reset groups, redrive dead letters, "
    "and act on waiting keys.",
)
@click.option(
    "--store",
    metavar="URL",
    envvar="TAUTOLOG_STORE",
    show_envvar=True,
    help="Show the workers that use this store: sqlite:///FILE, postgresql://USER@HOST/DATABASE or redis://HOST:PORT/N.",
)
@click.option("--of-serve", type=click.Choice(FORMATS), hidden=True, help="Log in this format, and end with the input.")
@registry_option
@metrics_option
@cluster_options
def console(
    *,
    cluster: Cluster,
    listen: str,
    write: bool,
    store: str | None,
    metrics: list[tuple[str, int]],
    of_serve: str | None,
    schema_registry: str | None,
) -> None:
    """Serve a web console for a cluster's health, brokers, topics, records, groups, configs, ACLs and workers.

    Every visitor acts with this command's permissions. The console therefore requires a token if it has client configs or registry
    credentials, or if other machines can reach it. The printed URL contains a random token; set TAUTOLOG_CONSOLE_TOKEN to use your own.
    """
    with lasting_imports():
        from tautolog.client.reading.overview import OverviewReader
        from tautolog.common.web import WebServer
        from tautolog.console import workers
        from tautolog.console.access import Access
        from tautolog.console.application import Application
        from tautolog.console.watch import Watch

    logs.start("info", of_serve or "plain")
    workers.check(store)
    decoder = decoder_for(schema_registry, cluster)
    try:
        server = WebServer(*parse_address("--listen", listen))
    except OSError as error:
        raise Usage(
            f"the console cannot listen on {listen}: {str(error.strerror).lower()}; choose another address with --listen"
        ) from None
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with server, contextlib.suppress(KeyboardInterrupt):
        has_login = (
            cluster.security is not None or bool(cluster.properties) or bool(decoder and decoder.registry.has_login)
        )
        access = Access(server.server_name, os.environ.get("TAUTOLOG_CONSOLE_TOKEN"), has_login=has_login)
        watch = Watch(OverviewReader(cluster, metrics))
        if not of_serve:
            watch.read()  # a wrong address or login ends the command
        threading.Thread(target=watch.run, name="watch", daemon=True).start()
        with server.serving(Application(cluster, watch, access, store, write=write, decoder=decoder)):
            if of_serve:
                logging.getLogger("tautolog.console").info("console at %s", access.link(server.url))
                sys.stdin.read()
            else:
                printing.line(f"tautolog: console at {access.link(server.url)}")
                while True:
                    time.sleep(3600)  # Windows has no `signal.pause`
