"""Workers: handlers for the messages of a consumer group, with a choice of guarantees.

Applications import this package. `docs/how-to/write-a-worker.md` shows how to use it. It works with any Kafka.
"""

import logging

from tautolog.common.extras import how_to_install
from tautolog.common.passwords import hide_logins

try:
    import aiokafka as _aiokafka  # noqa: F401  # only for a clear error message
except ImportError:
    raise ImportError(f"tautolog.worker needs aiokafka: {how_to_install('worker')}") from None

from tautolog.common.oauth import OAuthToken
from tautolog.common.text import escape_record
from tautolog.worker.decoders.schema_registry import SchemaRegistry
from tautolog.worker.errors import Reject, Retry, SendError, UsageError, WorkerError
from tautolog.worker.idempotency.interface import once
from tautolog.worker.message import Message
from tautolog.worker.schedules.tick import Tick
from tautolog.worker.telemetry.logs import hide_credentials, name_group
from tautolog.worker.testing import AsyncTestClient, TestClient
from tautolog.worker.worker import Worker

__all__ = [
    "AsyncTestClient",
    "Message",
    "OAuthToken",
    "Reject",
    "Retry",
    "SchemaRegistry",
    "SendError",
    "TestClient",
    "Tick",
    "UsageError",
    "Worker",
    "WorkerError",
    "once",
]

logging.getLogger("tautolog.worker").addFilter(name_group)
logging.getLogger("tautolog.worker").addFilter(escape_record)  # the text of a message must not forge a line of the log
logging.getLogger("tautolog.worker").addFilter(hide_credentials)
logging.getLogger("aiokafka.conn").addFilter(hide_logins)
