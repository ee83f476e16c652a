"""Runs Redis or Valkey as they are deployed: alone, with a replica and a Sentinel, or as a cluster."""

from __future__ import annotations

import shutil
from contextlib import ExitStack, contextmanager

import pytest

from support.asking import ask_until
from support.served import wait_for
from support.servers.redis_server import MISSING, RedisServer, find
from tautolog.local.ports import free_port

SLOTS = 16384


class Setup:
    """The servers of one deployment. `primary` has the data of every group; `other` is its replica, or an empty node."""

    def __init__(self, stack, folder, program, options, access):
        self.stack, self.folder, self.program, self.options, self.access = stack, folder, program, options, access

    def start(self, name, *options, config=None):
        server = RedisServer(
            self.folder / name, *self.options, *options, program=self.program, config=config, access=self.access
        )
        self.stack.callback(server.kill)
        return server.start()

    def alone(self):
        self.primary = self.start("primary")
        self.url = self.primary.url

    def sentinel(self):
        self.primary = self.start("primary", "--repl-diskless-sync-delay", "0")
        self.other = self.start("replica", "--replicaof", "127.0.0.1", str(self.primary.port))
        wait_for(lambda: self.primary.ask("INFO", "replication")["connected_slaves"])
        config = f"sentinel monitor main 127.0.0.1 {self.primary.port} 1\nsentinel down-after-milliseconds main 2000\n"
        if "password" in self.access:
            config += f"sentinel auth-pass main {self.access['password']}\n"
        self.guide = self.start("sentinel", config=config)
        self.url = f"redis+sentinel://127.0.0.1:{self.guide.port}/main/0"

    def cluster(self):
        self.primary, self.other = self.node("primary"), self.node("other")
        self.primary.ask("CLUSTER", "ADDSLOTSRANGE", 0, SLOTS - 1)
        self.join(self.other)
        self.url = f"redis+cluster://127.0.0.1:{self.other.port}"

    def node(self, name):
        bus = free_port()
        options = ["--cluster-enabled", "yes", "--cluster-port", str(bus), "--repl-diskless-sync-delay", "0"]
        node = self.start(name, *options, "--cluster-allow-replica-migration", "no")
        node.bus, node.id = bus, node.ask("CLUSTER", "MYID")
        return node

    def join(self, node):
        node.ask("CLUSTER", "MEET", "127.0.0.1", self.primary.port, self.primary.bus)
        for one in (self.primary, node):
            ask_until(lambda one=one: "cluster_state:ok" in one.ask("CLUSTER", "INFO"))
        wait_for(lambda: node.id in self.primary.ask("CLUSTER", "NODES"))


@contextmanager
def running(kind, folder, *options, access=None):
    """Start the servers of a kind, such as "redis", "valkey-sentinel" or "redis-cluster"."""
    product, _, form = kind.partition("-")
    program = find() if product == "redis" else shutil.which("valkey-server")
    if program is None:
        pytest.skip(MISSING if product == "redis" else "no valkey-server on PATH")
    if form and not shutil.which(program.rpartition("/")[2]):
        pytest.skip("Sentinel and Cluster are tested with an installed redis-server, not with the one of the wheel")
    with ExitStack() as stack:
        setup = Setup(stack, folder, program, options, access or {})
        getattr(setup, form or "alone")()
        yield setup
