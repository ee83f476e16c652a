"""The reasons why a Kafka cannot be tested. None of them is a broken guarantee, so none is shrunk."""

from __future__ import annotations

from typing import Final

SECURITY_HINT: Final = "; if it runs, check the settings for TLS and SASL in client_config"
"""It ends the message about a Kafka that does not respond to the first request of a `Cluster`."""


class UnusableKafkaError(ConnectionError):
    """The test cannot go on with this Kafka: it lacks an API, sends a malformed response, refuses its clients, or is slow or dead."""


class MissingApiError(UnusableKafkaError):
    """A call needs an API that the broker lacks."""


class RefusedError(UnusableKafkaError):
    """A permission, a policy or a quota does not allow something that the test cannot leave out."""


class MalformedResponseError(UnusableKafkaError):
    """A response does not follow Kafka's protocol."""


class HandshakeError(MalformedResponseError):
    """A broker fails at the ApiVersions with which the clients begin, and serves the older `working_version`."""

    def __init__(self, message: str, working_version: int = 0) -> None:
        super().__init__(message)
        self.working_version = working_version


class SlowBrokerError(UnusableKafkaError):
    """A broker without a fault responds only after the clients have given up."""


class DeadBrokerError(UnusableKafkaError):
    """A broker without a fault does not respond at all."""
