"""Which brokers have said that their disks do not work.

The mark is a feature in the registration, which the controller writes again with the same broker epoch. So the
next start of the broker begins without it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tautolog.core.metadata.image import Image, RegisteredBroker
from tautolog.core.metadata.records import RegisterBrokerRecord, SupportedFeature

_MARK: Final = SupportedFeature("tautolog.disk.offline", 1, 1)


def is_offline(broker: RegisteredBroker | RegisterBrokerRecord) -> bool:
    """Whether this broker has the mark."""
    return _MARK in broker.features


def marked(broker: RegisteredBroker, *, offline: bool) -> RegisterBrokerRecord:
    """Return the record that sets or removes the mark, and changes nothing else."""
    features = [feature for feature in broker.features if feature != _MARK] + [_MARK] * offline
    return broker.record()._replace(features=features)


def working(image: Image, node_ids: Iterable[int]) -> list[int]:
    """Return the given brokers that are active and have no mark."""
    brokers = (image.brokers.get(node_id) for node_id in node_ids)
    return [broker.node_id for broker in brokers if broker is not None and broker.active and not is_offline(broker)]


def stays_out(image: Image, broker: RegisteredBroker, isr: Iterable[int]) -> bool:
    """Whether a broker must not join this ISR because of its disk. If no member is better, more copies are better than fewer."""
    return is_offline(broker) and bool(working(image, isr))
