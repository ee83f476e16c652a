"""BrokerRegistration: generated from `protocol/schemas/broker_registration.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class Listener(Message):
    """Part of BrokerRegistrationRequest."""

    name: str = ""
    host: str = ""
    port: int = 0
    security_protocol: int = 0


class Feature(Message):
    """Part of BrokerRegistrationRequest."""

    name: str = ""
    min_supported_version: int = 0
    max_supported_version: int = 0


class BrokerRegistrationRequest(Message):
    """Key 62, versions 0-4."""

    broker_id: int = 0
    cluster_id: str = ""
    incarnation_id: bytes = ZERO_UUID
    listeners: list[Listener] = NEW
    features: list[Feature] = NEW
    rack: str | None = ""
    is_migrating_zk_broker: bool = False
    log_dirs: list[bytes] = NEW
    previous_broker_epoch: int = -1


class BrokerRegistrationResponse(Message):
    """Key 62, versions 0-4."""

    throttle_time_ms: int = 0
    error_code: int = 0
    broker_epoch: int = -1
