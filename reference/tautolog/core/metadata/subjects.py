r"""Recognizes the principal of a client certificate in Apache Kafka's spelling.

RFC 2253 has names for nine attributes of a subject. Kafka writes each other attribute as an object identifier and a DER-encoded value. Tautolog
writes OpenSSL's name and the text, and stored ACLs depend on that. A deny ACL that was copied from Kafka must still keep its client out, so
both spellings have the same `comparable` form. That form omits the names of those attributes, because Python does not offer OpenSSL's table of
them, and an incomplete table would let a client in. It is too coarse to grant a permission.

>>> comparable("User:1.2.840.113549.1.9.1=#1603614062,CN=ann") == comparable("User:emailAddress=a@b,CN=ann")
True
"""

from __future__ import annotations

import re
from typing import Final

_NAMED: Final = frozenset({"CN", "C", "DC", "L", "O", "OU", "ST", "STREET", "UID"})
_ATTRIBUTE: Final = re.compile(r"((?:\\.|[^\\,+])*)([,+]?)")
_ENCODED: Final = re.compile(r"#((?:[0-9a-fA-F]{2}){2,})")
_ONLY_IN_KAFKA: Final = re.compile(r"\d=#[0-9a-fA-F]|\\ \\ ")
"""Kafka also escapes all spaces at the ends of a value, and Tautolog only the outermost one."""
_ENCODINGS: Final = {0x0C: "utf-8", 0x1C: "utf-32-be", 0x1E: "utf-16-be"}
"""By ASN.1 tag. The other string types have one byte for each character."""
_LONG_FORM: Final = 0x80


def has_kafka_spelling(principal: str) -> bool:
    """Whether Tautolog spells this principal differently."""
    return principal.startswith("User:") and _ONLY_IN_KAFKA.search(principal) is not None


def comparable(principal: str) -> tuple[str, ...]:
    """Return the same value for both spellings of a principal."""
    parts: list[str] = []
    for attribute, separator in _ATTRIBUTE.findall(principal.removeprefix("User:")):
        name, equals, value = attribute.partition("=")
        if equals and name.upper() not in _NAMED:
            parts += "", _text(value).lower(), separator  # a mapping rule cannot change the case of an encoded value
        else:
            parts += name, _text(value), separator
    return tuple(parts)


def _text(value: str) -> str:
    if not (encoded := _ENCODED.fullmatch(value)):
        return re.sub(r"\\(.)", r"\1", value)
    tag, length, *rest = bytes.fromhex(encoded[1])
    return bytes(rest[max(0, length - _LONG_FORM) :]).decode(_ENCODINGS.get(tag, "latin-1"), errors="replace")
