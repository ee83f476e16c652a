"""The SASL mechanisms of a listener: PLAIN (RFC 4616), SCRAM and OAUTHBEARER (RFC 7628).

A mechanism gets the first message of a client, and returns an `Exchange`. This generator yields challenges and receives the client's
answers. It returns a `Success`, or raises `LoginError`.
"""

from __future__ import annotations

import hashlib
import hmac
import re
import secrets
from collections.abc import Callable, Generator, Mapping
from functools import partial
from typing import Final, NamedTuple, TypeAlias

from tautolog.protocol import scram
from tautolog.protocol.scram import LoginError, UserScramCredentialRecord

Users: TypeAlias = Callable[[], Mapping[str, Mapping[int, UserScramCredentialRecord]]]
"""Returns the present users, with their credentials by mechanism."""


class Success(NamedTuple):
    """A client has proved that it is `user`. `last` is the last message to it. `expires_ms` is a time of day."""

    user: str
    last: bytes = b""
    expires_ms: int | None = None
    password_id: bytes | None = None
    """Stands for the password that the client has used. A token has none."""


INVALID_TOKEN: Final = b'{"status":"invalid_token"}'
"""The challenge after a refused token (RFC 7628, 3.2.2)."""


class TokenError(LoginError):
    """A token is refused. The client gets `INVALID_TOKEN`, and the login fails after its next message."""


Exchange: TypeAlias = Generator[bytes, bytes, Success]
Step: TypeAlias = bytes | Success | LoginError


class Mechanism(NamedTuple):
    """One mechanism. A login lasts for `lifetime_ms`, or without limit if that is 0. A `slow` exchange runs in a thread."""

    begin: Callable[[bytes], Exchange]
    lifetime_ms: int
    slow: bool = False
    password_id: Callable[[str], bytes | None] = lambda _user: None
    """Returns the `Success.password_id` that a login of a user would have now."""


def plain_mechanism(
    passwords: Mapping[str, str], users: Users, lifetime_ms: int, enabled: Callable[[], set[int]] = set
) -> Mechanism:
    """Return PLAIN. The arguments are those of `with_plain`."""
    begin = partial(with_plain, passwords, users, enabled=enabled)
    password_id = partial(_plain_password_id, passwords, users, enabled)
    return Mechanism(begin, lifetime_ms, slow=not passwords, password_id=password_id)


def scram_mechanism(mechanism: scram.Mechanism, users: Users, lifetime_ms: int) -> Mechanism:
    """Return one kind of SCRAM."""
    password_id = partial(_scram_password_id, mechanism, users)
    return Mechanism(partial(with_scram, mechanism, users), lifetime_ms, password_id=password_id)


def advance(exchange: Exchange, message: bytes | None) -> Step:
    """Return the next challenge or the result. `message` is None for the first step."""
    try:
        return next(exchange) if message is None else exchange.send(message)
    except StopIteration as end:
        success: Success = end.value
        return success
    except LoginError as error:
        return type(error)(str(error), error.user)  # without the traceback, which has the password
    except Exception as error:  # noqa: BLE001  # a peer without a login must not be able to stop the node
        return unexpected(error)


def unexpected(error: Exception) -> LoginError:
    """Turn any other exception of a login into a refusal. Its text is left out, because it may quote a secret."""
    return LoginError(f"the login cannot be checked: {type(error).__name__}")


def with_scram(mechanism: scram.Mechanism, users: Users, first: bytes) -> Exchange:
    """Run SCRAM."""
    nonce = secrets.token_hex(16).encode()
    user, last = yield from mechanism.server(first, lambda name: users().get(name, {}).get(mechanism.number), nonce)
    return Success(user, last, password_id=_scram_password_id(mechanism, users, user))


def _scram_password_id(mechanism: scram.Mechanism, users: Users, user: str) -> bytes | None:
    keys = users().get(user, {}).get(mechanism.number)
    return None if keys is None else keys.stored_key


def with_plain(
    passwords: Mapping[str, str], users: Users, first: bytes, enabled: Callable[[], set[int]] = set
) -> Exchange:
    """Run PLAIN: compare with `passwords`, or if there are none, with the SCRAM credentials of `users`.

    It prefers the credentials of the `enabled` SCRAM mechanisms, because operators change only those; SHA-256 is first.
    """
    yield from ()
    try:
        acts_as, user, password = first.decode().split("\0", 2)
    except ValueError:
        raise LoginError("the message is not valid PLAIN") from None
    if acts_as not in {"", user}:
        raise LoginError("the authorization id (authzid) must be empty or the user's own name", user)
    if user in passwords:
        expected, given = _digest(passwords[user]), _digest(password)
    elif not passwords and (keys := _keys_for_plain(users, enabled, user)):
        derived = scram.BY_NUMBER[keys.mechanism].from_password(user, password, keys.salt, keys.iterations)
        expected, given = keys.stored_key, derived.stored_key
    else:
        raise LoginError("unknown user", user)
    if not password or "\0" in password or not hmac.compare_digest(expected, given):
        raise LoginError("wrong password", user)
    return Success(user, password_id=expected)


def _plain_password_id(
    passwords: Mapping[str, str], users: Users, enabled: Callable[[], set[int]], user: str
) -> bytes | None:
    if passwords:
        return _digest(passwords[user]) if user in passwords else None
    keys = _keys_for_plain(users, enabled, user)
    return None if keys is None else keys.stored_key


def _keys_for_plain(users: Users, enabled: Callable[[], set[int]], user: str) -> UserScramCredentialRecord | None:
    credentials = dict(users().get(user, {}))  # a copy, because a login runs in a thread
    return credentials[min(credentials.keys() & enabled() or credentials)] if credentials else None


def _digest(password: str) -> bytes:
    return hashlib.sha256(password.encode()).digest()


def with_token(check: Callable[[bytes], tuple[str, int]], first: bytes) -> Exchange:
    """Run OAUTHBEARER. Extensions are ignored."""
    yield from ()
    found = re.match(rb"[ny],(?:a=([^,]+))?,\x01(?:(?!auth=)[^\x01]+\x01)*auth=(?i:bearer) +([^\x01 ]+)\x01", first)
    if found is None:
        raise LoginError("the message is not valid OAUTHBEARER")
    try:
        user, expires_ms = check(found[2])
    except LoginError as error:
        raise TokenError(str(error), error.user) from None
    if found[1] is not None and found[1].decode("utf-8", "replace") != user:
        raise LoginError("the authorization id (authzid) must be empty or the user's own name", user)
    return Success(user, b"", expires_ms)
