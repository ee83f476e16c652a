"""SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677), for both sides of a login.

The password never travels, and the broker stores only keys that are derived from it. The client does the slow derivation, so a login
costs the broker three hashes. As in Kafka, there is no channel binding, and names and passwords are not normalized (SASLprep).

An exchange is a generator: it yields its messages, receives those of the other side, and raises `LoginError` if they are wrong.
"""

from __future__ import annotations

import hashlib
import hmac
import re
from base64 import b64decode, b64encode
from collections.abc import Callable, Generator
from typing import Final, NamedTuple

ITERATIONS: Final = range(4096, 16_384 + 1)
"""The numbers of iterations that Kafka accepts."""

REPLACED_PASSWORD_MS: Final = 3_600_000
"""A connection ends this long after its password was replaced, which leaves time for a rotation."""
DISCONNECTING_SALT: Final = b"tautolog-disconnect:"
"""A credential whose salt begins like this ends the connections of its user at once.

Kafka's request and record have no field for that wish, and only the salt reaches each broker as the client sent it.
"""

_BASE64: Final = rb"(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?"
_CLIENT_FIRST: Final = rb"([ny],(?:a=([^,]+))?,)(n=([^,]+),r=([^,]+)(?:,.*)?)"
_SERVER_FIRST: Final = rb"r=([^,]+),s=(%b),i=([0-9]{1,9})(?:,.*)?" % _BASE64
_CLIENT_FINAL: Final = rb"(c=([^,]+),r=([^,]+)(?:,(?!p=)[^,]+)*),p=(%b)" % _BASE64


class UserScramCredentialRecord(NamedTuple):
    """A user has these keys for one SCRAM mechanism. The metadata log stores them as they are."""

    name: str
    mechanism: int
    salt: bytes
    stored_key: bytes
    server_key: bytes
    iterations: int

    @property
    def disconnects(self) -> bool:
        """Whether the earlier logins of the user end when a broker gets this record."""
        return self.salt.startswith(DISCONNECTING_SALT)

    def __repr__(self) -> str:
        return f"UserScramCredentialRecord({self.name!r}, {self.mechanism}, keys hidden)"


def escaped(user: str) -> str:
    """Return the name of a user as the messages of SCRAM write it (RFC 5802)."""
    return user.replace("=", "=3D").replace(",", "=2C")


class LoginError(Exception):
    """A login has failed. The text is for the audit log, and has no secret. `user` is the name that the client claims."""

    def __init__(self, reason: str, user: str = "") -> None:
        super().__init__(reason)
        self.user = user


class Mechanism(NamedTuple):
    """A SCRAM mechanism: its number in Kafka's protocol, and its hash function."""

    number: int
    digest: str

    def salted(self, password: str, salt: bytes, iterations: int) -> bytes:
        """Return the salted password. This takes some milliseconds."""
        return hashlib.pbkdf2_hmac(self.digest, password.encode(), salt, iterations)

    def credential(self, user: str, salted: bytes, salt: bytes, iterations: int) -> UserScramCredentialRecord:
        """Return the keys that a broker stores for a salted password."""
        stored_key = self._hash(self._mac(salted, b"Client Key"))
        return UserScramCredentialRecord(
            user, self.number, salt, stored_key, self._mac(salted, b"Server Key"), iterations
        )

    def from_password(
        self, user: str, password: str, salt: bytes, iterations: int = ITERATIONS[0]
    ) -> UserScramCredentialRecord:
        """Return the keys that a broker stores for a password."""
        return self.credential(user, self.salted(password, salt, iterations), salt, iterations)

    def server(
        self, first: bytes, find: Callable[[str], UserScramCredentialRecord | None], nonce: bytes
    ) -> Generator[bytes, bytes, tuple[str, bytes]]:
        """Answer the `first` message of a client. Return the user and the last message. `nonce` is random and printable."""
        header, acts_as, bare, name, client_nonce = _parts(_CLIENT_FIRST, first)
        user = name.decode("utf-8", "replace").replace("=2C", ",").replace("=3D", "=")
        if acts_as not in {None, name}:
            raise LoginError("the authorization id (authzid) must be empty or the user's own name", user)
        keys = find(user)
        if keys is None:
            raise LoginError("unknown user", user)
        challenge = b"r=%b%b,s=%b,i=%d" % (client_nonce, nonce, b64encode(keys.salt), keys.iterations)
        final, binding, repeated, proof = _parts(_CLIENT_FINAL, (yield challenge))
        # librdkafka before 2.6.1 sends its own nonce twice
        if binding != b64encode(header) or not repeated.endswith(client_nonce + nonce):
            raise LoginError("the message belongs to another login", user)
        signed = b"%b,%b,%b" % (bare, challenge, final)
        client_key = _xor(b64decode(proof), self._mac(keys.stored_key, signed))
        if not hmac.compare_digest(self._hash(client_key), keys.stored_key) or find(user) != keys:
            raise LoginError("wrong password", user)
        return user, b"v=" + b64encode(self._mac(keys.server_key, signed))

    def client(self, user: str, password: str, nonce: bytes) -> Generator[bytes, bytes, None]:
        """Log in, and check that the other side knows the keys of this user. `nonce` is random and printable."""
        bare = b"n=%b,r=%b" % (escaped(user).encode(), nonce)
        challenge = yield b"n,," + bare
        both, salt, iterations = _parts(_SERVER_FIRST, challenge)
        if not both.startswith(nonce) or int(iterations) not in ITERATIONS:
            raise LoginError("the challenge is invalid", user)
        salted = self.salted(password, b64decode(salt), int(iterations))
        keys = self.credential(user, salted, b64decode(salt), int(iterations))
        final = b"c=biws,r=" + both
        signed = b"%b,%b,%b" % (bare, challenge, final)
        proof = _xor(self._mac(salted, b"Client Key"), self._mac(keys.stored_key, signed))
        last = yield final + b",p=" + b64encode(proof)
        if not hmac.compare_digest(last, b"v=" + b64encode(self._mac(keys.server_key, signed))):
            raise LoginError(
                "the other side does not know the password: its SCRAM signature is wrong, so check the broker's address",
                user,
            )

    def _mac(self, key: bytes, message: bytes) -> bytes:
        return hmac.digest(key, message, self.digest)

    def _hash(self, data: bytes) -> bytes:
        return hashlib.new(self.digest, data).digest()


BY_NAME: Final = {"SCRAM-SHA-256": Mechanism(1, "sha256"), "SCRAM-SHA-512": Mechanism(2, "sha512")}
BY_NUMBER: Final = {mechanism.number: mechanism for mechanism in BY_NAME.values()}


def _parts(pattern: bytes, message: bytes) -> tuple[bytes, ...]:
    found = re.fullmatch(pattern, message, re.DOTALL)
    if found is None:
        raise LoginError("the message is not valid SCRAM")
    return found.groups()


def _xor(left: bytes, right: bytes) -> bytes:
    if len(left) != len(right):
        raise LoginError("the proof has a wrong length")
    return bytes(a ^ b for a, b in zip(left, right, strict=True))
