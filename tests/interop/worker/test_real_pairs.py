"""The cases of `simulation/worker/test_pairs.py` that need real processes: SQLite, PostgreSQL, plain handlers and `processes=`."""

from __future__ import annotations

import asyncio
import json
import os
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner

from support.pairs.cases import draw
from support.pairs.scenario import play
from support.sizes import every
from support.wire.logins import ports_in
from tautolog.cli.main import tautolog

_, REAL = draw()
BROKER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "listeners": "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
    "allow.anonymous.listeners": "PLAINTEXT",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
    "group.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": "1",
    "group.min.session.timeout.ms": "1000",
    "transaction.state.log.num.partitions": "1",
}
QUOTAS = "--quota producer_byte_rate=4000 --quota consumer_byte_rate=20000 --quota controller_mutation_rate=4"
MAIN = "import asyncio; from support.pairs.program import shop; asyncio.run(shop.run())"


@pytest.fixture(scope="module")
def ports(serve_session):
    """The ports of a broker: one for the test and for workers without a login, and one for tenants."""
    return ports_in(serve_session(settings=BROKER).log_text())


class Real:
    """The site of a scenario. `effects` returns the rows of the effects in the store."""

    patience = 60

    def __init__(self, case, folder, ports, store, effects):
        self.bootstrap = f"127.0.0.1:{ports['PLAINTEXT']}"
        tenant = f"team{os.urandom(4).hex()}"  # a second run of the test has the same broker
        self.prefix = f"{tenant}."
        self._case = case
        self._folder = folder
        self._effects = effects
        self._settings = {"bootstrap": self.bootstrap, "store": store}
        self._process = None
        (folder / "notes").touch()
        if case.quotas:
            added = CliRunner().invoke(
                tautolog, f"tenant add {tenant} {QUOTAS} --bootstrap {self.bootstrap}", "secret\n"
            )
            assert added.exit_code == 0, added.output
            login = {"sasl_mechanism": "SCRAM-SHA-256", "sasl_plain_username": tenant, "sasl_plain_password": "secret"}
            self._settings["kafka"] = {"security_protocol": "SASL_PLAINTEXT", **login}
            self._settings["bootstrap"] = f"127.0.0.1:{ports['SASL_PLAINTEXT']}"

    def start(self, first_life):
        shop = json.dumps([self._case, self.prefix, self._settings | {"first_life": first_life}])
        variables = os.environ | {"SHOP": shop, "PYTHONPATH": str(Path(__file__).parents[2])}
        self._process = subprocess.Popen([sys.executable, "-c", MAIN], cwd=self._folder, env=variables)

    def kill(self):
        if self._process:
            self._process.kill()
            self._process.wait()

    def notes(self):
        assert self._process.poll() is None, "the application has ended"
        return (self._folder / "notes").read_text().split("\n")[:-1]

    async def stored(self):
        self.notes()
        return [effect for (effect,) in self._effects(self.prefix)]


def store_of(case, folder, request):
    """The address of an empty store, and a function that reads its effects."""
    create, select = "CREATE TABLE effects (effect TEXT)", "SELECT effect FROM effects"
    if case.store == "postgresql":
        schema = request.getfixturevalue("postgresql").schema()
        schema.ask(create)
        return schema.url, lambda _: schema.ask(select)
    if case.store == "redis":
        servers = request.getfixturevalue("setups")("redis")

        def read(prefix):
            with servers.primary.client() as client:
                return [[one.decode()] for one in client.lrange(f"{prefix}effects", 0, -1)]

        return servers.url, read
    if case.store == "sqlite":

        def ask(statement):
            with closing(sqlite3.connect(folder / "store.db", timeout=60, isolation_level=None)) as connection:
                return connection.execute(statement).fetchall()

        ask("PRAGMA journal_mode = WAL")
        ask(create)
        return "sqlite:///store.db", lambda _: ask(select)
    return "memory:", None


@pytest.mark.parametrize("case", every(4, REAL), ids=str)
def test_effects_are_right_after_a_kill(case, ports, tmp_path, request):
    site = Real(case, tmp_path, ports, *store_of(case, tmp_path, request))
    try:
        asyncio.run(play(case, site))
    finally:
        site.kill()
