"""The client's side of Kafka's protocol, without I/O. The blocking connection and the worker's asyncio connection both use it.

The worker runs in the simulator and beside any application, so this module imports neither the server nor a client library.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.errors import ErrorCode, ProtocolError
from tautolog.protocol.frames import frame_size
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse

FIRST_ANSWER_BYTES: Final = 2**20
"""The first answer is small, unless the peer speaks another protocol."""
ANSWER_BYTES: Final = 2**31 - 1


class Api(NamedTuple):
    """A kind of request, and the versions that the caller can use."""

    key: int
    lowest: int
    highest: int

    @property
    def name(self) -> str:
        """Kafka's name of the request, such as ListOffsets."""
        return api_keys.NAMES[self.key].title().replace("_", "")


METADATA: Final = Api(api_keys.METADATA, 4, 12)
"""Version 4 is the first that can ask for a topic without creating it."""
FETCH_BY_NAME: Final = Api(api_keys.FETCH, 4, 12)
"""Version 4 is the first with transactions. Versions after 12 name a topic by its id."""
LIST_OFFSETS: Final = Api(api_keys.LIST_OFFSETS, 2, 7)
EARLIEST, LATEST = -2, -1
"""The values that ask ListOffsets for the start and for the end of a partition, in place of a timestamp."""
FIND_COORDINATOR: Final = Api(api_keys.FIND_COORDINATOR, 1, 3)
OFFSET_FETCH: Final = Api(api_keys.OFFSET_FETCH, 2, 7)
"""Later versions of these two ask for several groups, with other fields."""
CREATE_TOPICS: Final = Api(api_keys.CREATE_TOPICS, 2, 7)


class Session:
    """The state of one connection that carries one request at a time. After a `ProtocolError` in an answer it cannot be used.

    Attributes:
        answers: The number of answers so far.

    """

    def __init__(self, client_id: str) -> None:
        self.answers = 0
        self._client_id = client_id
        self._versions: dict[int, tuple[int, int]] = {}
        self._asked = 0, 0, 0

    @staticmethod
    def first_request() -> tuple[int, int, Message]:
        """The key, the version and the body of the request whose answer `learn` needs. Each broker knows it, also before a login."""
        return api_keys.API_VERSIONS, 0, ApiVersionsRequest()

    def learn(self, answer: ApiVersionsResponse) -> None:
        """Note the versions that the broker has."""
        self._versions = {one.api_key: (one.min_version, one.max_version) for one in answer.api_keys}

    def version(self, api: Api) -> int | None:
        """Return the highest version that the caller and the broker know, or None."""
        lowest, highest = self._versions.get(api.key, (0, -1))
        version = min(highest, api.highest)
        return version if version >= max(lowest, api.lowest) else None

    def request(self, key: int, version: int, body: Message) -> bytes:
        """Return the bytes to send. Raises `ProtocolError` if the body cannot be encoded."""
        number = self.answers % 2**31
        self._asked = key, version, number
        return b"".join(encode_request(key, version, number, self._client_id, body))

    def answer_size(self, head: bytes) -> int:
        """Return the number of bytes that follow the first `SIZE_BYTES` of an answer."""
        return frame_size(head, limit=ANSWER_BYTES if self.answers else FIRST_ANSWER_BYTES)

    def answer(self, frame: bytes) -> Any:
        """Decode these bytes, which answer the last request."""
        key, version, number = self._asked
        answered, answer = decode_response(key, version, frame)
        if answered != number:
            raise ProtocolError(f"the response to request {number} has correlation id {answered}")
        self.answers += 1
        return answer


def name_of_code(code: int) -> str:
    """Kafka's name of an error code.

    >>> name_of_code(14), name_of_code(999)
    ('COORDINATOR_LOAD_IN_PROGRESS', 'error 999')
    """
    try:
        return ErrorCode(code).name
    except ValueError:
        return f"error {code}"
