"""The names and ids under which the brokers know a run, so that a maintainer can find it in their logs and their files."""

from __future__ import annotations

import time
from base64 import urlsafe_b64encode
from collections.abc import Sequence
from datetime import UTC, datetime

from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.testing.stateful.brokers.real.connection import Exchange


class Identifiers:
    """Reads the ids in the responses of a run."""

    def __init__(self, bootstrap: Sequence[tuple[str, int]], prefix: str, time_scale: int) -> None:
        self._bootstrap, self._prefix, self._time_scale = bootstrap, prefix, time_scale
        self._began = time.time()
        self._first_seen_ms: dict[str, int] = {}

    def responded(self, client: str, exchange: Exchange, now_ms: int) -> None:
        """Note the ids that a response has given to a client or a topic."""
        key, request, response = exchange.request.key, exchange.request.body, exchange.response
        found = []
        if key == keys.METADATA:
            for topic in response.topics:
                if topic.partitions and (topic.name or "").startswith(self._prefix):
                    topic_id = urlsafe_b64encode(topic.topic_id).decode().rstrip("=")
                    found.append(f"topic {topic.name}" + f", topic id {topic_id}" * (topic.topic_id != ZERO_UUID))
        elif key == keys.INIT_PRODUCER_ID and not response.error_code:
            owner = getattr(request, "transactional_id", None)
            ids = f"producer id {response.producer_id}, epoch {response.producer_epoch}"
            found.append(f"client {client}: {ids}" + f", transactional id {owner}" * bool(owner))
        elif key in {keys.JOIN_GROUP, keys.CONSUMER_GROUP_HEARTBEAT} and not response.error_code and response.member_id:
            found.append(f"client {client}: member id {response.member_id}, group {getattr(request, 'group_id', '')}")
        for text in found:
            self._first_seen_ms.setdefault(text, now_ms)

    def clock_time(self, at_ms: int) -> str:
        """A moment of the run on the clock of this machine."""
        moment = datetime.fromtimestamp(self._began + at_ms * self._time_scale / 1000, UTC)
        return moment.isoformat(" ", "milliseconds").replace("+00:00", " UTC")

    def lines(self) -> list[str]:
        """The lines of a report."""
        addresses = ",".join(f"{host}:{port}" for host, port in self._bootstrap)
        scale = f"; each second of the steps took {self._time_scale} s" * (self._time_scale > 1)
        return [
            f"on the brokers at {addresses}, names begin with {self._prefix}, and 0 s is {self.clock_time(0)}{scale}:",
            *(f"{at_ms / 1000:7.3f} s  {text}" for text, at_ms in self._first_seen_ms.items()),
        ]
