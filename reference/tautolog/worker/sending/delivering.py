"""Writes the records of `Worker.send` outside of Kafka's transactions, and gives its users the errors that they know."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from tautolog.worker.connections.producer import Producer
from tautolog.worker.connections.refusals import DENIED, MissingTopicError, RecordRefusedError, describe
from tautolog.worker.errors import SendError
from tautolog.worker.message import Record

Settled = Callable[[Record, SendError | None], None]
"""Gets a record when Kafka has acknowledged it, or has refused it with this error."""


class Refused(SendError):  # noqa: N818  # the state of a record
    """Kafka will never accept this record."""


class Sender:
    """The producer of a worker in one event loop."""

    def __init__(self, producer: Producer) -> None:
        self._producer = producer

    @property
    def problem(self) -> str:
        """The last reason for which records had to wait."""
        return self._producer.problem

    async def deliver(
        self, records: Sequence[Record], turn: asyncio.Lock | None = None, settled: Settled | None = None
    ) -> None:
        """Write the records as `Producer.write` does. Raises `SendError`.

        With `settled`, the records are independent: one that is refused does not stop the others.
        """
        try:
            if settled is None:
                await self._producer.write(records, turn)
            else:
                await self._producer.write(
                    records,
                    turn,
                    lambda record, _partition, _offset: settled(record, None),
                    lambda record, error: settled(record, Refused(str(error))),
                )
        except RecordRefusedError as error:
            raise Refused(str(error)) from None
        except MissingTopicError as error:
            raise SendError(str(error)) from None
        except DENIED as error:
            topics = " or ".join(dict.fromkeys(record.topic for record in records))
            raise SendError(f"a record for topic {topics} was not written: {describe(error)}") from None

    async def close(self) -> None:
        await self._producer.close()
