"""Translates between symbols and one broker's names, ids and times, for one *example*, a sequence of requests.

Two correct brokers give one producer different ids, so a request cannot be sent to both as it is. It has symbols
instead, which `compare/requests.py` lists. Each of the two brokers, or *sides*, has its own `Symbols`, which learns the
ids from the responses, as clients do. For example, this side has given the client `idempotent-1` the producer id 4000:

>>> symbols = Symbols(prefix="run7-", transactional_prefix="run-", wall_ms=0, node_ids=[1])
>>> symbols.learn(Request("init_producer_id", 4, "idempotent-1", {}), {"producer_id": 4000})
>>> symbols.id_symbol("producer", 4000)
'idempotent-1#1'

That means "the first id of this client", which is the same on the other side. A later request gets the real values.
Here `~a` is the name `a` with the example's prefix:

>>> symbols.resolve({"name": "~a", "producer_id": "idempotent-1#1"})
{'name': 'run7-a', 'producer_id': 4000}

An id gets its symbol when it first appears. So a broker that reuses an id, or changes one, shows another symbol than
Tautolog's simulated broker, which is the other side.
"""

from __future__ import annotations

import re
from base64 import urlsafe_b64encode
from collections import Counter
from hashlib import blake2b
from typing import Any, Final

from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.testing.conformance.compare.requests import OWN, TRANSACTIONAL_IDS, Request, Values, role_of

FOREIGN: Final = "<foreign>"
UNSEEN: Final = "<unseen>"
ID_FIELDS: Final = {
    "topic_id": "topic",
    "member_id": "member",
    "leader": "member",
    "producer_id": "producer",
    "producer_id_filters": "producer",
    "session_id": "session",
}
_NO_ID: Final[dict[str, tuple[Any, ...]]] = {
    "topic": (ZERO_UUID,),
    "member": ("", None),
    "producer": (-1,),
    "session": (0,),
}
_SYMBOL: Final = re.compile(r"[^#]+#\d+")
_AGE_MS: Final = 3_000_000
"""The timestamp `t+0` lies so long before the example, so that no generated one is taken for a broker's clock."""
_DRAWN_MS: Final = 600_000
_DAY_MS: Final = 86_400_000


class Symbols:
    """`prefix` begins the names of the example, except for the transactional ids, which can outlive it."""

    def __init__(self, prefix: str, transactional_prefix: str, wall_ms: int, node_ids: list[int]) -> None:
        self.prefix = prefix
        self.transactional_prefix = transactional_prefix
        self.node_ids = node_ids
        self._zero_ms = wall_ms - _AGE_MS
        self._ids: dict[tuple[str, str], Any] = {}
        self._symbols: dict[tuple[str, Any], str] = {}
        self._counts: Counter[tuple[str, str]] = Counter()

    # from symbols

    def resolve(self, value: Any, field: str = "") -> Any:
        """The values of a request for this side."""
        if type(value) is dict:
            return {name: self.resolve(inner, name) for name, inner in value.items()}
        if type(value) is list:
            return [self.resolve(item, field) for item in value]
        if type(value) is str:
            return self._resolve_text(value, field)
        return ZERO_UUID if field == "topic_id" and value is None else value

    def _resolve_text(self, text: str, field: str) -> Any:
        if field in ID_FIELDS and _SYMBOL.fullmatch(text):
            return self._id_of(ID_FIELDS[field], text)
        if text.startswith(OWN):
            return (self.transactional_prefix if text.startswith(TRANSACTIONAL_IDS) else self.prefix) + text[1:]
        if text.startswith("broker#"):
            node_id = self.node_ids[int(text.removeprefix("broker#")) % len(self.node_ids)]
            return str(node_id) if field == "resource_name" else node_id
        return self._zero_ms + int(text[1:]) if field == "timestamp" else text

    def _id_of(self, kind: str, symbol: str) -> Any:
        """Return the real id of a symbol, or invent one if this broker has given none.

        Both sides invent the same id, because assignors sort the members by their ids.
        """
        if (kind, symbol) not in self._ids:
            digest = blake2b(symbol.encode(), digest_size=16).digest()
            invented = {
                "topic": digest,
                "member": urlsafe_b64encode(b"\1" + digest[1:]).decode().rstrip("="),
                "producer": 2**62 + digest[0],
                "session": 2**31 - 1 - digest[0],
            }
            self._bind(kind, symbol, invented[kind])
        return self._ids[kind, symbol]

    # learning

    def learn(self, request: Request, response: Values) -> None:
        """Name the new ids in a response."""
        if request.api in {"metadata", "create_topics"} and not request.values.get("validate_only"):
            for topic in response.get("topics", ()):
                if not topic["error_code"] and "topic_id" in topic:
                    self._name("topic", self.name_of(topic["name"] or ""), topic["topic_id"])
        for field in ("member_id", "producer_id", "session_id"):
            if field in response:
                self._name(ID_FIELDS[field], request.client, response[field])

    def _name(self, kind: str, owner: str, real: Any) -> None:
        if real not in _NO_ID[kind] and (kind, real) not in self._symbols:
            self._counts[kind, owner] += 1
            self._bind(kind, f"{owner}#{self._counts[kind, owner]}", real)

    def _bind(self, kind: str, symbol: str, real: Any) -> None:
        self._ids[kind, symbol] = real
        self._symbols[kind, real] = symbol
        owner, _, number = symbol.partition("#")
        self._counts[kind, owner] = max(self._counts[kind, owner], int(number))

    def members(self, role: str) -> list[str]:
        """The symbols of all member ids that the clients with this role have got."""
        return [symbol for kind, symbol in self._ids if kind == "member" and role_of(symbol) == role]

    # to symbols

    def id_symbol(self, kind: str, real: Any) -> Any:
        """The symbol of an id. A value that means "no id" stays."""
        if real in _NO_ID[kind]:
            return None if kind == "topic" else real
        return self._symbols.get((kind, real), UNSEEN)

    def name_of(self, real: str) -> str:
        """The symbol of a name. Those of other users and other examples are all `FOREIGN`."""
        if real.startswith(self.prefix):
            return OWN + real.removeprefix(self.prefix)
        symbol = OWN + real.removeprefix(self.transactional_prefix)
        if real.startswith(self.transactional_prefix) and symbol in TRANSACTIONAL_IDS:
            return symbol
        return real and FOREIGN

    def time_symbol(self, real_ms: int) -> str | int:
        """A drawn timestamp relative to the zero, `now` for one of a broker's clock, and otherwise the number."""
        since_zero_ms = real_ms - self._zero_ms
        if _DRAWN_MS < since_zero_ms < _DAY_MS:
            return "now"
        return f"t{since_zero_ms:+}" if abs(since_zero_ms) < 100 * _DAY_MS else real_ms
