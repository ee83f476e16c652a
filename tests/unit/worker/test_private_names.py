"""The names of libraries that we use though their manuals lack them, because no public way exists.

`pyproject.toml` has an upper bound for each library. Before you raise one, run this file and the tests that it names.
"""

from __future__ import annotations

import ast
import inspect
import re
import tomllib
from importlib import import_module
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
NAMES = {
    # Each attempt has a connection object of its own around one of libpq: tests/interop/worker/test_postgresql_store.py
    "psycopg": {
        "psycopg._connection_base": ["def __init__(self, pgconn", "@prepare_threshold.setter", "def adapters"],
        "psycopg.connection": ["def wait"],
        "psycopg.connection_async": ["def wait"],
        "psycopg.errors": ["def error_from_result"],
    },
    # The ORM uses the connection of an attempt: tests/interop/worker/test_django.py
    "django": {
        "django.db.backends.base.base:BaseDatabaseWrapper": [
            *("self.connection =", "self.autocommit =", "self.settings_dict =", "def on_commit", "def timezone_name"),
            *(
                "self._set_autocommit(",
                "self._commit()",
                "self._rollback()",
                "self.create_cursor(",
                "self.execute_wrappers",
            ),
        ],
        "django.db.backends.postgresql.base:DatabaseWrapper": [
            "def get_connection_params",
            '"context"',
            '"cursor_factory"',
        ],
        "django.db.backends.sqlite3.base:DatabaseWrapper": ["self.transaction_mode"],
        "django.db.transaction:Atomic": ["self._from_testcase", "connection.atomic_blocks"],
        "django.db.utils:ConnectionHandler": ["def create_connection"],
        "django.utils.connection:BaseConnectionHandler": ["def settings"],
    },
    # No event says why a transaction ends, or who asks for a row: tests/interop/worker/test_sqlalchemy.py and test_random_handlers.py
    "sqlalchemy": {
        "sqlalchemy.engine.base:Transaction": ["def rollback", "def close", "self._do_close()"],
        "sqlalchemy.engine.util:TransactionalContext": ["def __enter__", "self.rollback()"],
        "sqlalchemy.orm.session:Session": ["self.expunge_all()", "def get(", "self.get("],
        "sqlalchemy.orm.query:Query": ["def get("],
        "sqlalchemy.sql.selectable:GenerativeSelect": ["self._for_update_arg ="],
        "sqlalchemy.ext.asyncio.session:AsyncSession": ["self.close()"],
        "sqlalchemy.ext.asyncio.engine:AsyncConnection": ["self.close()"],
        "sqlalchemy.ext.asyncio.engine:AsyncTransaction": [".__enter__()"],
        "sqlalchemy.dialects.postgresql.psycopg": ['cparams["context"]'],
    },
    # The transaction of a handler is a pipeline that only queues: tests/interop/worker/test_redis_store.py and test_redis_failovers.py
    "redis": {
        "redis.asyncio.client:Pipeline": [
            "response_callbacks",
            "shard_hint",
            "self.scripts",
            "def pipeline_execute_command",
            "def reset",
            "def parse_response",
            "self.explicit_transaction",
        ],
        "redis.client": ["NEVER_DECODE ="],
        "redis.asyncio.client:Redis": ["self.response_callbacks", "self.connection_pool"],
        "redis.asyncio.connection:ConnectionPool": [
            "def make_connection",
            "self._available_connections.pop()",
            "self.connection_kwargs",
        ],
        "redis.commands.core:AsyncScript": ["client.scripts.add"],
        "redis.crc": ["def key_slot"],
    },
    # A producer hides that it has repeated a request: tests/simulation/worker/test_late_requests.py
    # A producer gets renewed credentials: tests/interop/net/security/test_renewed_workers.py
    # The members of a group agree through their assignors: tests/interop/worker/test_transactional_worker.py
    # One batch has a codec of its own: tests/simulation/worker/test_kept_dead_letters.py
    "aiokafka": {
        "aiokafka.producer.message_accumulator:BatchBuilder": ["batch_size,\n        compression_type,\n        *,"],
        "aiokafka.producer.producer:AIOKafkaProducer": ["self.client ="],
        "aiokafka.producer.sender": ["self._sender.client.send(node_id, req", "self._client.send(node_id, request"],
        "aiokafka.client:AIOKafkaClient": [
            *("async def send(self, node_id, request", "raise NodeNotReadyError", "await self.ready(node_id"),
            *(f"{name}=self._{name}" for name in ("ssl_context", "sasl_plain_username", "sasl_plain_password")),
        ],
        "aiokafka.protocol.transaction:EndTxnRequest": ["API_KEY = 26"],
        "aiokafka.coordinator.assignors.abstract": ["def assign", "def metadata", "def on_assignment"],
        "aiokafka.coordinator.protocol": ["user_data", "class ConsumerProtocolMemberMetadata", "def partitions"],
        "aiokafka.partitioner": ["class DefaultPartitioner"],
    },
    # Its own server needs threads and real sockets: tests/simulation/testing/simulation/test_applications.py
    "fakeredis": {
        "fakeredis._clients._tcp_server": ["def encode_reply", "_client_info.protocol_version"],
        "fakeredis._commands": ["def command"],
        "fakeredis._msgs": ["FLAG_NO_SCRIPT"],
        "fakeredis._socket._async:AsyncFakeSocket": ["self.responses"],
        "fakeredis.commands_mixins.scripting_mixin": ["def _cjson_lua_to_python"],
    },
}


@pytest.mark.parametrize("library", NAMES)
def test_library_has_the_names_and_an_upper_bound(library):
    for place, parts in NAMES[library].items():
        module, _, name = place.partition(":")
        source = inspect.getsource(getattr(import_module(module), name) if name else import_module(module))
        assert [part for part in parts if part not in source] == [], place
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["optional-dependencies"]
    required = [one for extra in extras.values() for one in extra if re.match(rf"{library}[\[>]", one)]
    assert required
    assert all("<" in one for one in required)


def test_connection_of_an_attempt_uses_no_attribute_of_psycopg_with_an_underscore():
    nodes = list(
        ast.walk(ast.parse((ROOT / "reference/tautolog/worker/store/postgresql/connection.py").read_text("utf-8")))
    )
    used = {node.attr for node in nodes if isinstance(node, ast.Attribute) and re.match(r"_[a-z]", node.attr)}
    theirs = "".join(inspect.getsource(import_module(f"psycopg.{name}")) for name in ("_connection_base", "connection"))
    assert used & set(re.findall(r"self\.(_\w+)", theirs)) == set()
