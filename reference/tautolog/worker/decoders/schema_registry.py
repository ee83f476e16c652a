"""`decode=SchemaRegistry(URL)`: the decoder of `client/schemas/` for an event loop. Only the loading of a schema needs a thread."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from tautolog.client.errors import InvalidInput
from tautolog.client.schemas.decoder import Decoded, Decoder, NotLoaded
from tautolog.client.schemas.registry import PAUSE_SECONDS, Registry, RegistryFailed, Undecodable, UnknownSchema
from tautolog.common.passwords import takes_passwords
from tautolog.worker.errors import Reject, Retry, UsageError
from tautolog.worker.threads import HandlerThreads

if TYPE_CHECKING:
    from tautolog.worker.message import Headers


class UnknownSchemaId(Reject):
    """The registry lacks the schema of a value. The worker asks again before it rejects the message."""

    schema_id: int | str


class SchemaRegistry:
    """A `decode=` argument that reads Avro, Protobuf and JSON Schema values using a Schema Registry. Requires the `schemas` extra.

    While the registry is down or rejects the credentials, messages with a new schema wait without using up their retries.

    Args:
        urls: `http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]`. Commas separate several addresses of one registry.
        login: USER:PASSWORD, for URLs that contain no credentials.

    """

    @takes_passwords
    def __init__(self, urls: str, *, login: str | None = None) -> None:
        try:
            self._decoder = Decoder(Registry(urls, login))
        except InvalidInput as error:
            raise UsageError(error.message) from None
        self._failure: str | None = None
        self._loading = 0

    async def read(self, value: bytes, headers: Headers = (), *, topic: str | None = None) -> Decoded:
        """Decode a value. Raises `Reject` if it is invalid, and `Retry` if the registry does not respond.

        `topic` finds the schema in a registry with several contexts.
        """
        try:
            try:
                decoded = self._decoder.value(topic, value, headers, load=False)
            except NotLoaded:
                decoded = await self._load(topic, value, headers)
        except UnknownSchema as error:
            unknown = UnknownSchemaId(f"the value cannot be decoded: {error.message}")
            unknown.schema_id = error.schema_id
            raise unknown from None
        except Undecodable as error:
            raise Reject(f"the value cannot be decoded: {error.message}") from None
        if decoded is None:
            raise Reject(
                "the value cannot be decoded: it names no schema of the registry; "
                "check that its producer uses a schema registry serializer"
            )
        return decoded

    async def _load(self, topic: str | None, value: bytes, headers: Headers) -> Decoded | None:
        if self._failure is not None and self._loading:  # a registry that hangs must not occupy all handlers
            raise Retry(self._failure, after=PAUSE_SECONDS)
        self._loading += 1
        try:
            with HandlerThreads() as threads:  # the threads of the event loop would delay the end of the process
                loop = asyncio.get_running_loop()
                decoded = await loop.run_in_executor(threads, self._decoder.value, topic, value, headers)
        except RegistryFailed as error:
            self._failure = error.message
            raise Retry(error.message, after=PAUSE_SECONDS) from None
        finally:
            self._loading -= 1
        self._failure = None
        return decoded
