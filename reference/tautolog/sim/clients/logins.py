"""The SASL login of a simulated client: the exchange of the shipped clients, without their cost and their random numbers."""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

from tautolog.protocol import sasl, scram


class Login(NamedTuple):
    """What a client logs in with. `mechanism` is PLAIN or one of SCRAM."""

    user: str
    password: str
    mechanism: str = "PLAIN"

    def requests(self) -> sasl.Requests:
        """Yield the requests of one login. Raises `LoginError`."""
        chosen = scram.BY_NAME.get(self.mechanism)
        if chosen is None:
            exchange = sasl.with_password(self.mechanism, self.user, self.password, "")
        else:
            exchange = _Remembering(*chosen).client(self.user, self.password, b"simulated")
        return sasl.login(self.mechanism, self.user, exchange)


salted = lru_cache(maxsize=256)(scram.Mechanism.salted)
"""A password is salted once, because this costs as much as fifty steps of the simulator."""


class _Remembering(scram.Mechanism):
    __slots__ = ()

    def salted(self, password: str, salt: bytes, iterations: int) -> bytes:
        return salted(self, password, salt, iterations)
