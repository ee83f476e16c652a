"""Names what Kafka refuses: a login, a certificate or a permission.

aiokafka reports a wrong password as "unable to bootstrap", and a missing permission by the name of a class. An operator then looks
for a fault of the network. All errors here are aiokafka's `KafkaError`, so one `except` serves its clients and our connections.
"""

from __future__ import annotations

from aiokafka.errors import (
    ClusterAuthorizationFailedError,
    GroupAuthorizationFailedError,
    KafkaConnectionError,
    KafkaError,
    TopicAuthorizationFailedError,
    TransactionalIdAuthorizationFailed,
    for_code,
)

from tautolog.client.protocol import name_of_code
from tautolog.protocol.errors import ErrorCode

_NEEDED = {
    TopicAuthorizationFailedError: ("topic", "Read on the topics of its handlers, and Write on those that it writes"),
    GroupAuthorizationFailedError: ("group", "Read on its group"),
    TransactionalIdAuthorizationFailed: ("transactional id", "Write on the transactional ids with the prefix GROUP-"),
    ClusterAuthorizationFailedError: (
        "cluster",
        "Write on its dead-letter topics, and before Kafka 2.8 IdempotentWrite on the cluster",
    ),
}
DENIED = tuple(_NEEDED)
"""The errors for a missing permission."""
OF_SIZE = {ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE}
"""The codes for a batch that is too large."""
NOT_OF_CONTENT = {ErrorCode.INVALID_TIMESTAMP, ErrorCode.INVALID_TOPIC_EXCEPTION}
"""The refusals that a record would also get with another key, another value and other headers."""


class AnswerError(KafkaError):  # type: ignore[misc]  # aiokafka has no types
    """A broker has answered with an error. Its text is a whole sentence."""

    def __str__(self) -> str:
        return str(self.args[0])


class RefusedError(AnswerError):
    """A broker refuses the login or the certificate of this worker, or the worker refuses the certificate of the broker."""


class ThrottledError(AnswerError):
    """A quota lets this worker create the next topic only after `seconds`."""

    def __init__(self, topic: str, seconds: float) -> None:
        self.seconds = max(seconds, 1.0)
        super().__init__(f"a quota of the cluster delays the creation of topic {topic} by {self.seconds:.0f} s")


class NoAnswerError(AnswerError, KafkaConnectionError):  # type: ignore[misc]  # same
    """A broker cannot be reached, or does not answer."""


class TooManyConnectsError(NoAnswerError):
    """A broker refuses a login only because clients open connections too quickly."""


class DisconnectedError(AnswerError):
    """A broker has closed the connection, perhaps because the request is above its limit."""


class MissingTopicError(AnswerError):
    """A topic does not exist, and the broker does not create it."""

    def __init__(self, topic: str) -> None:
        super().__init__(f"topic {topic} does not exist")


class RecordRefusedError(AnswerError):
    """Kafka will never accept this record. `code` is the broker's error code, or None if the record was not sent."""

    def __init__(self, topic: str, size: int, why: str, *, is_too_large: bool = False, code: int | None = None) -> None:
        self.is_too_large = is_too_large
        self.code = code
        super().__init__(f"topic {topic} refuses a record of {size} bytes: {why}")


def error_of(code: int, text: str | None = None) -> KafkaError:
    """The exception of aiokafka for an error code, so that one `except` serves both aiokafka's clients and our requests."""
    kind = for_code(code)
    if not issubclass(kind, KafkaError) or kind.errno != code:
        return KafkaError(name_of_code(code))
    return kind(text) if text else kind()


def topic_error(code: int, topic: str) -> KafkaError:
    """The exception for an error code in an answer about a topic or one of its partitions."""
    if code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
        return TopicAuthorizationFailedError(topic)
    return AnswerError(f"the broker returned {name_of_code(code)} for topic {topic}")


def describe(error: BaseException) -> str:
    """Describe an error of a client of Kafka for the operator.

    >>> describe(GroupAuthorizationFailedError("shop"))
    'permission denied for the group shop (GROUP_AUTHORIZATION_FAILED): a worker needs Read on its group'
    >>> describe(TimeoutError())
    'TimeoutError'
    """
    for kind, (resource, needed) in _NEEDED.items():
        if isinstance(error, kind):
            names = [name for one in error.args for name in (sorted(one) if isinstance(one, set) else [str(one)])]
            what = f"{resource} {', '.join(names)}".rstrip()
            return f"permission denied for the {what} ({name_of_code(kind.errno)}): a worker needs {needed}"
    return str(error) or type(error).__name__
