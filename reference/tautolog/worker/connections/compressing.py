"""A producer for the dead letters that fit into their topic only when they are compressed."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from tautolog.client.managed import REFUSES_COMPRESSION, RequestLimit
from tautolog.client.partition_queue import PartitionQueue
from tautolog.protocol.records.codecs import Codec
from tautolog.worker.connections.kafka import MAX_REQUEST_BYTES
from tautolog.worker.connections.producer import Producer


class CompressingProducer(Producer):
    """Sends each record in a request of its own. The caller compares its compressed size with `max_request_size`.

    If the cluster refuses the codec, `write` raises `RecordRefusedError`. The other producers wait then, because their
    codec is a setting that the user can correct.
    """

    def __init__(self, bootstrap: str, settings: Mapping[str, Any], codec: Codec) -> None:
        own = {"compression_type": codec.name, "max_batch_size": 1, "max_request_size": MAX_REQUEST_BYTES}
        super().__init__(bootstrap, {**settings, **own})
        self._limit = RequestLimit(1, asyncio.get_running_loop().time)

    def _settle(self, queue: PartitionQueue, code: int, base_offset: int, asked_at: float) -> bool:
        if code not in REFUSES_COMPRESSION:
            return super()._settle(queue, code, base_offset, asked_at)
        for entry in queue.take_all():
            entry.delivery.refuse(entry, code, None)
        return True
