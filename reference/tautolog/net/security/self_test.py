"""Finds out whether the other nodes would accept this one, by a connection to itself in memory.

An operator installs a certificate that permits only `serverAuth`. The open connections between the nodes go on, so
all seems well. Weeks later a host fails, the survivors need new connections for an election, and refuse each other.

The test assumes that all nodes have the same configs. That need not be so: a truststore may have only the certificates
of the other nodes. So a failure proves something only if this node passes with another certificate, or has passed
before.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, NamedTuple

from tautolog.net.security.names import MappingRules, distinguished_name
from tautolog.net.security.settings import SettingsError
from tautolog.protocol.scram import LoginError

_TURNS: Final = 4
"""The turns of each side. A handshake needs at most three."""
_INVALID_PURPOSE: Final = 26
"""OpenSSL's X509_V_ERR_INVALID_PURPOSE."""


class RefusedCertificateError(SettingsError):
    """A keystore can be loaded, but the other nodes would refuse it."""


class NodeRefusal(NamedTuple):
    """Why another node would refuse this one. `is_certain` says that this does not depend on its truststore or ACLs."""

    reason: str
    is_certain: bool = False


class SelfTest(NamedTuple):
    """The other nodes call `host`. `is_authorized` says whether a principal may act as a node."""

    host: str
    is_authorized: Callable[[str], bool]

    def refusal(self, server: ssl.SSLContext, client: ssl.SSLContext, rules: MappingRules | None) -> NodeRefusal | None:
        """Test the contexts of a listener. `rules` is None if SASL names the user, and not the certificate."""
        try:
            certificate = self._handshake(server, client)
            if not certificate or rules is None:
                return None
            principal = f"User:{rules.user(distinguished_name(certificate['subject']))}"
        except ssl.SSLCertVerificationError as error:
            if error.verify_code == _INVALID_PURPOSE:
                return NodeRefusal("it does not permit both serverAuth and clientAuth", is_certain=True)
            return NodeRefusal(error.verify_message.rstrip("."))
        except (ssl.SSLError, LoginError, ValueError) as error:
            return NodeRefusal(str(error))
        return None if self.is_authorized(principal) else NodeRefusal(f"super.users lacks {principal!r}")

    def _handshake(self, server: ssl.SSLContext, client: ssl.SSLContext) -> Any:
        """Return the certificate that the server has got from the client."""
        to_server = ssl.MemoryBIO()
        to_client = ssl.MemoryBIO()
        caller = client.wrap_bio(to_client, to_server, server_hostname=self.host)
        listener = server.wrap_bio(to_server, to_client, server_side=True)
        for side in (caller, listener) * _TURNS:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
        return listener.getpeercert()
