"""The libraries of which all processes of a simulated test have one copy. Each start of a host imports any other library afresh.

So a library that is missing here costs time, but a wrong entry can hide what a kill loses. A library belongs here only if an
application registers nothing in it, or if a second copy cannot work.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from functools import cache
from importlib import metadata
from typing import Final

_OF_THE_TEST: Final = (
    "pytest _pytest py pluggy hypothesis coverage mock xdist execnet freezegun time_machine responses respx"
)
"""The libraries that run the test, or keep its patches. The plugins `pytest_*` belong to this group, too."""
_CHANGED: Final = (
    "aiokafka kafka confluent_kafka fakeredis lupa greenlet psutil "
    "uvloop psycopg psycopg_binary psycopg_c psycopg2 MySQLdb pyodbc grpc zmq gevent eventlet"
)
"""The simulator records, replaces or refuses their clients."""
_ONCE_IN_A_PROCESS: Final = (
    "numpy pandas scipy pyarrow polars torch google.protobuf google._upb cffi _cffi_backend cryptography duckdb _duckdb"
)
"""The libraries whose compiled parts have threads or tables of the whole process, or on whose types other compiled
modules depend."""
_KNOWN_TO_COMMON_ONES: Final = "msgspec dateutil pytz six email_validator"
"""The libraries whose objects a common library recognizes by their classes, as pandas does with a time zone. The common
library would not know the objects of a second copy."""
_WITHOUT_STATE: Final = (
    "redis hiredis httpx httpcore h11 anyio sniffio requests urllib3 certifi idna charset_normalizer "
    "aiohttp aiohappyeyeballs aiosignal frozenlist multidict propcache yarl async_timeout "
    "attr attrs typing_extensions typing_inspection annotated_types pydantic_core packaging sortedcontainers "
    "xopen isal zlib_ng backports.zstd webencodings "
    "cramjam crc32c google_crc32c lz4 snappy zstandard re2 authlib joserfc fastapi.openapi.models"
)
"""An application keeps its state in their objects, and their own variables are constants and caches.
The exception is anyio's pool of threads, which `anyio_threads` replaces.

The last one only describes OpenAPI, and is the slowest part of FastAPI's import.
"""
_SINCE: Final = {"pydantic": (2, 0), "faststream": (0, 6), "fast_depends": (3, 0)}
"""The libraries that have no state of their own from these versions on. Pydantic 1 has a global set of validators, and
FastStream 0.5 a global context."""
_COMMON: Final = frozenset(
    f"{_OF_THE_TEST} {_CHANGED} {_ONCE_IN_A_PROCESS} {_KNOWN_TO_COMMON_ONES} {_WITHOUT_STATE}".split()
)

FRESH_PARTS: Final = frozenset({
    "confluent_kafka.schema_registry",
    "faststream._internal.fastapi",
    "faststream.opentelemetry",
    "faststream.prometheus",
    *(
        f"faststream.{broker}.{part}"
        for broker in ("kafka", "confluent", "redis", "rabbit", "nats")
        for part in ("fastapi", "opentelemetry", "prometheus")
    ),
    "mimetypes",
    "pydantic.v1",
    "tautolog.worker.django",
    "tautolog.worker.django_hooks.statements",
    "tautolog.worker.sqlalchemy",
    "tautolog.worker.store.postgresql.sqlalchemy_ends",
})  # fmt: skip
"""Parts of common libraries that have a registry, or that are built on a library which each start has for itself."""


@cache
def is_common(name: str) -> bool:
    """Whether all processes have one copy of this module of a library."""
    if name in FRESH_PARTS:
        return False
    if name in _COMMON:
        return True
    if parent := name.rpartition(".")[0]:
        return is_common(parent)
    if name in _SINCE:
        with suppress(metadata.PackageNotFoundError, ValueError):
            return tuple(map(int, metadata.version(name).split(".")[:2])) >= _SINCE[name]
    return name in sys.stdlib_module_names or name.startswith(("tautolog", "pytest_", "_sysconfigdata"))


def library_of(name: str) -> str:
    """The package, or the fresh part of a common one, that has this module."""
    while (parent := name.rpartition(".")[0]) and name not in FRESH_PARTS:
        name = parent
    return name
