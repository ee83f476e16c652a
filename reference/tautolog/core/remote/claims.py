"""The claim: one small object that says which cluster may change the objects of its topics.

A cluster that starts from a copy of the data directories has all ids of the original, and would take the uploads of the original for
its own garbage. And a broker whose address names another store would delete segments that its store does not have. So the controller
often draws a new claim, commits it to the metadata log, and then replaces the object with a conditional put. Two clusters draw different
claims, and only one of the two puts succeeds.

The record comes before the put, and names the content that the put replaces. So after a lost answer or a crash, the store has one of
two contents that the next controller knows. `core/controller/claims.py` renews the claim, and `claim_view` reads it on each broker.

The claim is named after the oldest topic at the first claim, and not after the cluster id: clusters with one configured id may share a
prefix, and a copy from before the first claim knows that topic.
"""

from __future__ import annotations

import enum
import hashlib
import json
from typing import Final, NamedTuple

from tautolog.core.metadata.records import StoreClaimRecord
from tautolog.core.remote import keys

ADOPT: Final = "tautolog.adopt.store"
"""A client sets this config of all brokers to `true` to adopt the store. It is an order, and is not stored."""
READ_ONLY: Final = "remote-storage-read-only"
"""The kind of the problem that an adoption ends."""
_FOLDER: Final = "=claim"
"""No topic has this name."""


class ClaimState(enum.IntEnum):
    """What the controller knows about the claim of a record."""

    HELD = 0
    ADOPTING = 1
    """An operator has ordered that this claim replaces any other."""
    FOREIGN = 2
    """The store has the claim of another cluster."""
    MISSING = 3
    """The store of the controller has no claim, although this cluster has put one."""
    COPIED = 4
    """The controller runs on a copy of its data directory, so the original may only be stopped."""


class Claim(NamedTuple):
    """The content of the object. The fields are those of its record."""

    holder: bytes
    number: int
    token: bytes
    offset: int


def folder(cluster_id: str) -> str:
    """Return the folder of the claims. Clusters that were founded apart may have one id, and then each has its own claim here."""
    return f"{keys.cluster_folder(cluster_id)}/{_FOLDER}"


def key(cluster_id: str, name: bytes) -> str:
    """Return the key of a claim."""
    return f"{folder(cluster_id)}/claim-{name.hex()}"


def content_of(record: StoreClaimRecord) -> bytes:
    """Return the object of a record."""
    claim = {"holder": record.holder.hex(), "number": record.number, "token": record.token.hex()}
    return json.dumps(claim | {"offset": record.offset}).encode()


def decode(content: bytes | None) -> Claim | None:
    """Return the claim in an object, or None if it is missing or has anything else."""
    try:
        found = json.loads(content or b"")
        holder, token = bytes.fromhex(found["holder"]), bytes.fromhex(found["token"])
        return Claim(holder, int(found["number"]), token, int(found["offset"]))
    except (ValueError, KeyError, TypeError, OverflowError, RecursionError):
        return None


def digest(content: bytes | None) -> bytes:
    """Return what a record keeps of the content before it. None is a missing object."""
    return bytes(16) if content is None else hashlib.blake2b(content, digest_size=16).digest()


def is_expected(record: StoreClaimRecord, content: bytes | None) -> bool:
    """Whether the store has the claim of this record, or the content that its put replaces."""
    return content == content_of(record) or digest(content) == record.previous
