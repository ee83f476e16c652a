"""Finds when a listener's certificate stops working: at its own end, or at that of a CA that has signed it.

Python's `ssl` shows the dates only of a certificate that it has accepted from a peer, so never those of an expired one.
A broker does not need the package `cryptography`, so this module reads four fields of RFC 5280 itself.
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


class Lifetime(NamedTuple):
    """The dates of one certificate. Its names are encoded, so they can only be compared."""

    issuer: bytes
    subject: bytes
    begin: datetime
    end: datetime

    def ends_soon(self, now: datetime) -> bool:
        """Whether the last sixth of the life has begun. Tools renew earlier, and so cause no warning."""
        return self.end - now < min(MAX_WARNING, (self.end - self.begin) / 6)


def of_chain(keystore: Sequence[bytes], truststore: Sequence[bytes]) -> list[Lifetime]:
    """Return the lifetimes of the first certificate of the keystore, and of the CAs above it. All are in DER.

    The chain ends at a trusted certificate. If a CA has renewed its certificate, the newest one counts.
    """
    trusted = list(_readable(truststore))
    sent = list(_readable(keystore))
    chain = list(_readable(keystore[:1]))
    while chain and chain[-1] not in trusted and chain[-1].issuer != chain[-1].subject:
        name = chain[-1].issuer
        issuers = [ca for ca in trusted if ca.subject == name] or [ca for ca in sent if ca.subject == name]
        issuer = max(issuers, key=attrgetter("end"), default=None)
        if issuer is None or issuer in chain:
            break
        chain.append(issuer)
    return chain


def _readable(certificates: Sequence[bytes]) -> Iterator[Lifetime]:
    """OpenSSL also accepts some encodings that RFC 5280 forbids, and such a certificate must not stop a broker."""
    for certificate in certificates:
        with suppress(ValueError, IndexError):
            yield _read(certificate)


def _read(certificate: bytes) -> Lifetime:
    _, content = next(_elements(certificate), (0, b""))
    _, signed = next(_elements(content), (0, b""))
    fields = [value for tag, value in _elements(signed) if tag != _VERSION]
    _serial, _algorithm, issuer, validity, subject, *_ = fields
    begin, end = (_time(tag, text.decode()) for tag, text in _elements(validity))
    return Lifetime(issuer, subject, begin, end)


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
