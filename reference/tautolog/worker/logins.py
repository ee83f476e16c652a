"""The client's side of each SASL mechanism that aiokafka has, for the worker's own connections.

A mechanism gets a function that sends one message to the broker and returns its answer. That function raises the refusals.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Generator, Mapping
from typing import Any

from tautolog.core.security import scram
from tautolog.worker.refusals import NoAnswerError, RefusedError

Send = Callable[[bytes], Awaitable[bytes]]
NO_SECURITY_LAYER = 1
"""RFC 4752: after the login, GSSAPI neither signs nor encrypts."""


async def log_in(settings: Mapping[str, Any], host: str, send: Send) -> None:
    """Log in at the broker on `host`."""
    mechanism = settings["sasl_mechanism"]
    user, password = settings["sasl_plain_username"], settings["sasl_plain_password"]
    if mechanism == "PLAIN":
        await send(f"{user}\0{user}\0{password}".encode())
    elif mechanism == "OAUTHBEARER":
        await _with_token(settings["sasl_oauth_token_provider"], send)
    elif mechanism == "GSSAPI":
        service = f"{settings['sasl_kerberos_service_name']}@{settings['sasl_kerberos_domain_name'] or host}"
        await _exchange(_kerberos(service), send)
    else:
        await _exchange(scram.BY_NAME[mechanism].client(user, password, secrets.token_hex(16).encode()), send)


async def _with_token(provider: Any, send: Send) -> None:
    try:
        token = await provider.token()
        extensions = provider.extensions() if callable(getattr(provider, "extensions", None)) else {}
    except Exception as error:  # the provider is code of the user, and its server may answer later
        raise NoAnswerError(f"there is no token for the login: {error}") from error
    pairs = "".join(f"{name}={value}\x01" for name, value in {"auth": f"Bearer {token}", **extensions}.items())
    if await send(f"n,,\x01{pairs}\x01".encode()):
        await send(b"\x01")  # the answer describes an error, and the broker waits for this confirmation
        raise RefusedError("the broker refuses the token of the login")


async def _exchange(steps: Generator[bytes, bytes, None], send: Send) -> None:
    """Run the steps in a thread, because they hash a password or wait for the server of Kerberos."""

    def step(answer: Any) -> bytes | None:
        try:
            return steps.send(answer)
        except StopIteration:
            return None
        except Exception as error:  # `LoginError`, or one of the many errors of gssapi
            raise RefusedError(f"the login has failed: {error}") from error

    answer = None
    while (message := await asyncio.to_thread(step, answer)) is not None:
        answer = await send(message)


def _kerberos(service: str) -> Generator[bytes, bytes, None]:
    import gssapi  # noqa: PLC0415  # only users of Kerberos install it

    name = gssapi.Name(service, name_type=gssapi.NameType.hostbased_service).canonicalize(gssapi.MechType.kerberos)
    context = gssapi.SecurityContext(name=name, usage="initiate")
    answer = None
    while not context.complete:
        answer = yield context.step(answer) or b""
    offer = context.unwrap(answer).message
    yield context.wrap(bytes([offer[0] & NO_SECURITY_LAYER]) + offer[1:], encrypt=False).message
