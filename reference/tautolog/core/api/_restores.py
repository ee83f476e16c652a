"""A CreateTopics request that restores a topic from the object store (`tautolog.core.remote.restores`).

The answer has the topic id if the topic exists with it, also with `validate_only`. So the request can be repeated, and the command
learns that an interrupted restore has succeeded.
"""

from __future__ import annotations

import re
from typing import Final

from tautolog.core.api._sliced import now_or_in_slices
from tautolog.core.configs.tiering import ENABLE, is_true
from tautolog.core.controller import creation, restoring
from tautolog.core.controller.controller import RESERVED_IDS, not_controller
from tautolog.core.controller.creation import THROTTLED, Refusal
from tautolog.core.metadata import displaced
from tautolog.core.metadata.records import MetadataRecord, encode
from tautolog.core.remote import keys, restores
from tautolog.core.runtime.node import Durable, Peer, Request
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.store_calls import NotFound, StoreFailure
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.create_topics import (
    CreatableTopic,
    CreatableTopicResult,
    CreateTopicsRequest,
    CreateTopicsResponse,
)
from tautolog.protocol.records.errors import RecordsError

READ_MS: Final = 20_000


def is_restore(body: CreateTopicsRequest) -> bool:
    """With other topics beside it, the config is only an unknown one."""
    return len(body.topics) == 1 and any(given.name == restores.CONFIG for given in body.topics[0].configs)


class Restore:
    """One such request."""

    def __init__(self, broker: Services, peer: Peer, request: Request, body: CreateTopicsRequest) -> None:
        self._broker, self._peer, self._request, self._body = broker, peer, request, body
        (wanted,) = body.topics
        self._configs = {given.name: given.value for given in wanted.configs}
        others = [given for given in wanted.configs if given.name != restores.CONFIG]
        self._topic = CreatableTopic(
            wanted.name, wanted.num_partitions, wanted.replication_factor, wanted.assignments, others
        )
        text = self._configs[restores.CONFIG] or ""
        self._id = bytes.fromhex(text) if re.fullmatch("[0-9a-f]{32}", text) else ZERO_UUID
        self._key = f"{keys.topic_folder(broker.cluster_id, wanted.name, self._id)}/{restores.LIST}"

    def begin(self) -> None:
        """Check the request, and read the list of the segments."""
        broker, peer = self._broker, self._peer
        if self._records() is None:
            return
        if self._body.validate_only:
            self._answer()
        elif broker.quotas.limits_mutations(peer) and (
            ms := broker.quotas.count_mutations(peer, self._topic.num_partitions)
        ):
            self._answer(THROTTLED, ms)
        else:
            broker.object_store.get(self._key, 0, restores.MOST_BYTES, self._read, timeout_ms=READ_MS)

    def _read(self, outcome: bytes | NotFound | StoreFailure) -> None:
        now_or_in_slices(self._broker, self._peer, self._request, self._creating(outcome))

    def _creating(self, outcome: bytes | NotFound | StoreFailure) -> Work:
        if not isinstance(outcome, bytes):
            self._unreadable(outcome.text if isinstance(outcome, StoreFailure) else "its store has no such object")
            return
        try:
            listed = yield from restores.decoding_list(outcome)
            logs = [log for log, _ in listed]
            epochs = yield from restoring.first_epochs(logs, self._id, self._topic.num_partitions)
        except RecordsError as error:
            self._unreadable(str(error))
            return
        records, controller = self._records(), self._broker.controller  # the cluster has changed meanwhile
        if records is not None:
            records = restoring.with_epochs(records, epochs)
            refusal = controller.write([*records, *logs], [*map(encode, records), *(value for _, value in listed)])
            if refusal is None and not self._topic.assignments:
                controller.write_in_batches(displaced.noted(controller.image, controller.config, records))
            self._answer(refusal)

    def _records(self) -> list[MetadataRecord] | None:
        """Return the records of the topic without its segments. Or answer, because it cannot be created or exists already."""
        broker, topic = self._broker, self._topic
        image = broker.controller.image
        if broker.quorum.leader is None or self._exists():
            self._answer()
        elif self._id in RESERVED_IDS or self._id in image.by_id or self._id in image.remote_removals:
            self._answer(Refusal(ErrorCode.INCONSISTENT_TOPIC_ID, f"{restores.CONFIG} is not an unused topic id."))
        elif not is_true(self._configs.get(ENABLE)) or topic.num_partitions < 1:
            self._answer(
                Refusal(ErrorCode.INVALID_CONFIG, f"A restored topic needs {ENABLE}=true and a number of partitions.")
            )
        elif creation.asks_too_much(broker.config, [topic]):
            self._answer(creation.TOO_MANY_PARTITIONS)
        elif isinstance(made := creation.topic_records(image, broker.config, topic, self._id, broker.chance), Refusal):
            self._answer(made)
        else:
            return made
        return None

    def _exists(self) -> bool:
        found = self._broker.controller.image.by_id.get(self._id)
        return found is not None and found.name == self._topic.name

    def _unreadable(self, reason: str) -> None:
        self._answer(Refusal(ErrorCode.KAFKA_STORAGE_ERROR, f"The controller cannot read {self._key}: {reason}."))

    def _answer(self, refusal: Refusal | None = None, throttle_ms: int = 0) -> None:
        broker, token = self._broker, self._request.token
        if broker.quorum.leader is None:
            broker.reply(token, not_controller(CreateTopicsResponse), Durable.NOTHING)
            return
        topic_id = self._id if self._exists() else ZERO_UUID
        result = CreatableTopicResult(self._topic.name, topic_id, *(refusal or (ErrorCode.NONE, None)))
        broker.controller.answer(token, CreateTopicsResponse(throttle_ms, [result]))
