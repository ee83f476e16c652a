"""Makes each TLS context, for Kafka and for HTTP, so that all connections accept the same certificates.

The rules of `ssl.create_default_context` depend on the release of Python: before 3.13 it does not trust an intermediate
CA alone, and since then it refuses a CA without a key usage.
"""

from __future__ import annotations

import ssl


def new_context(*, for_server: bool = False) -> ssl.SSLContext:
    """Return a context that trusts no CA yet."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if for_server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as in Java, each certificate of a truststore is trusted
    return context


def with_system_cas() -> ssl.SSLContext:
    """Return the context of a client that trusts the CAs of the operating system, or those of `SSL_CERT_FILE`."""
    context = new_context()
    context.load_default_certs()
    return context
