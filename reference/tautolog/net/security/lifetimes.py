"""Finds when a listener's certificate stops working: at its own end, or at that of a CA that has signed it.

Python's `ssl` shows the dates only of a certificate that it has accepted from a peer, so never those of an expired one.
A broker does not need the package `cryptography`, so this module reads some fields of RFC 5280 itself.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from operator import attrgetter
from typing import Final, NamedTuple

MAX_WARNING: Final = timedelta(days=14)
_VERSION: Final = 0xA0
_UTC_TIME: Final = 0x17
_EXTENSIONS: Final = 0xA3
_SUBJECT_KEY_ID: Final = bytes([0x55, 29, 14])
_AUTHORITY_KEY_ID: Final = bytes([0x55, 29, 35])
_KEY_IDENTIFIER: Final = 0x80


class Lifetime(NamedTuple):
    """The dates of one certificate. Its names and keys are encoded, so they can only be compared."""

    issuer: bytes
    subject: bytes
    begin: datetime
    end: datetime
    key: bytes
    key_id: bytes
    issuer_key_id: bytes
    """The ids are empty if the certificate lacks these extensions."""

    def may_have_signed(self, other: Lifetime) -> bool:
        """Whether `other` names this certificate as its issuer. A new CA often has the name of the old one."""
        if self.key_id and other.issuer_key_id and self.key_id != other.issuer_key_id:
            return False
        return self.subject == other.issuer

    def ends_soon(self, now: datetime) -> bool:
        """Whether the last sixth of the life has begun. Tools renew earlier, and so cause no warning."""
        return self.end - now < min(MAX_WARNING, (self.end - self.begin) / 6)


def of_chain(keystore: Sequence[bytes], truststore: Sequence[bytes]) -> list[Lifetime]:
    """Return the lifetimes of the first certificate of the keystore, and of the CAs above it. All are in DER.

    The chain ends at a trusted certificate, or at one that has signed itself.
    """
    trusted = list(_readable(truststore))
    sent = list(_readable(keystore))
    chain = list(_readable(keystore[:1]))
    while chain and chain[-1] not in trusted and not chain[-1].may_have_signed(chain[-1]):
        issuer = _issuer(chain[-1], trusted) or _issuer(chain[-1], sent)
        if issuer is None or issuer in chain:
            break
        chain.append(issuer)
    return chain


def _issuer(certificate: Lifetime, cas: Sequence[Lifetime]) -> Lifetime | None:
    """If a CA has renewed the certificate of its key, the newest one counts.

    Without key ids, several keys may fit. Then the one that ends first counts, so that no warning is missed.
    """
    candidates = sorted((ca for ca in cas if ca.may_have_signed(certificate)), key=attrgetter("end"))
    newest_by_key = {ca.key: ca for ca in candidates}
    return min(newest_by_key.values(), key=attrgetter("end"), default=None)


def _readable(certificates: Sequence[bytes]) -> Iterator[Lifetime]:
    """OpenSSL also accepts some encodings that RFC 5280 forbids, and such a certificate must not stop a broker."""
    for certificate in certificates:
        with suppress(ValueError, IndexError):
            yield _read(certificate)


def _read(certificate: bytes) -> Lifetime:
    signed = _first(_first(certificate))
    fields = [value for tag, value in _elements(signed) if tag != _VERSION]
    _serial, _algorithm, issuer, validity, subject, key, *_ = fields
    begin, end = (_time(tag, text.decode()) for tag, text in _elements(validity))
    extensions = {}
    for _, extension in _elements(_first(dict(_elements(signed)).get(_EXTENSIONS, b""))):
        name, *_critical, value = (content for _, content in _elements(extension))
        extensions[name] = value
    authority = dict(_elements(_first(extensions.get(_AUTHORITY_KEY_ID, b""))))
    key_id = _first(extensions.get(_SUBJECT_KEY_ID, b""))
    return Lifetime(issuer, subject, begin, end, key, key_id, authority.get(_KEY_IDENTIFIER, b""))


def _first(data: bytes) -> bytes:
    """Return the content of the first element, or nothing if there is none."""
    return next((content for _, content in _elements(data)), b"")


def _elements(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and the content of each element of DER."""
    position = 0
    while position < len(data):
        tag = data[position]
        size = data[position + 1]
        position += 2
        if size > 0x7F:  # the other bits count the bytes of the size
            start = position
            position += size & 0x7F
            size = int.from_bytes(data[start:position])
        yield tag, data[position : position + size]
        position += size


def _time(tag: int, text: str) -> datetime:
    if tag == _UTC_TIME:  # it has two digits for the years from 1950 to 2049
        text = ("20" if text < "50" else "19") + text
    return datetime.strptime(text, "%Y%m%d%H%M%S%z").astimezone(UTC)
