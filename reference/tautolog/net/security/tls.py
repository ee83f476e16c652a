"""Creates the contexts of Python's `ssl` from Kafka's `ssl.*` configs. Wrong configs raise `SettingsError`.

Keys and certificates are PEM, in files or in the configs themselves (KIP-651). Only TLS 1.2 and 1.3 are supported.
"""

from __future__ import annotations

import base64
import os
import re
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from tautolog.common import values
from tautolog.common.tls_contexts import new_context
from tautolog.core.configs import definitions
from tautolog.net.security.settings import NotTextError, Settings, SettingsError, jaas_options, read_file

_VERSIONS: Final = {"TLSv1.2": ssl.TLSVersion.TLSv1_2, "TLSv1.3": ssl.TLSVersion.TLSv1_3}
_CLIENT_AUTH: Final = {"none": ssl.CERT_NONE, "requested": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}
_UNSUPPORTED: Final = ("ssl.cipher.suites", "ssl.engine.factory.class", "ssl.provider")
_BLOCK: Final = re.compile(
    r"-----BEGIN ([A-Z ]+)-----(?:\s*Proc-Type: ?4,ENCRYPTED\s+DEK-Info: ?([\w-]+,\w+))?([^-]+)-----END \1-----"
)
"""A key in OpenSSL's traditional format names its encryption in two headers."""
PROVIDER_CAS: Final = {"https.ca.location": "ssl.truststore.location", "https.ca.pem": "ssl.truststore.certificates"}
"""The configs of librdkafka for the CA of an identity provider, with their names as options of `sasl.jaas.config`."""


def server_context(settings: Settings) -> ssl.SSLContext:
    """Return the context of a listener."""
    context = _restricted(new_context(for_server=True), settings)
    context.options |= ssl.OP_NO_TICKET  # a resumed session would skip the check of the client's certificate
    context.num_tickets = 0
    if not _load_key(context, settings):
        raise SettingsError("ssl.keystore.location is missing: name a PEM file with the key and the certificate")
    context.verify_mode = _CLIENT_AUTH[settings.get("ssl.client.auth", "none")]
    if context.verify_mode is not ssl.CERT_NONE and not _load_trusted(context, settings):
        raise SettingsError("ssl.client.auth needs ssl.truststore.location: a PEM file with the CA of the clients")
    return context


def client_context(settings: Settings) -> ssl.SSLContext:
    """Return the context of a client, for Kafka or HTTP. Without a truststore, it trusts the CAs of the system."""
    context = _restricted(new_context(), settings)
    context.check_hostname = settings.get("ssl.endpoint.identification.algorithm", "https").lower() not in {"", "none"}
    _load_key(context, settings)
    if not _load_directory(context, settings) and not _load_trusted(context, settings):
        context.load_default_certs()
    return context


def provider_options(settings: Settings, url: str) -> Settings:
    """Return the `ssl.*` options of `sasl.jaas.config`, which are for the identity provider at `url` (KIP-768).

    As in Kafka, the provider does not get the configs of the connection to the brokers, which often have another CA.
    """
    if not url.startswith("https://"):
        return {}
    options = {name: value for name, value in jaas_options(settings).items() if name.startswith("ssl.")}
    for name in options:
        if name not in definitions.broker():
            raise SettingsError(f"sasl.jaas.config has the unknown option {name}: correct or remove it")
    sources = ["sasl.jaas.config"] if options else []
    for name, option in PROVIDER_CAS.items():
        if settings.get(name):
            options[option] = settings[name]
            sources.append(name)
    if options:
        try:
            client_context(options)
        except SettingsError as error:
            raise SettingsError(f"in {' or '.join(sources)}, {error}") from None
    return options


def keystore(settings: Settings) -> Settings:
    """Return configs that have the key and its certificates themselves, and not their files."""
    if not _load_key(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), settings):
        return {}
    inline = _pem(settings, "ssl.keystore.key") + _pem(settings, "ssl.keystore.certificate.chain")
    pem = inline or _pem(settings, "ssl.key.location") + _pem(settings, "ssl.keystore.location")
    return {"ssl.keystore.key": pem, "ssl.key.password": settings.get("ssl.key.password", "")}


def truststore(settings: Settings) -> Settings:
    """Return configs that have the trusted certificates themselves, and not their file."""
    trusted = _load_trusted(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), settings)
    return {"ssl.truststore.certificates": trusted} if trusted else {}


def certificates(pem: str) -> list[bytes]:
    """Return the certificates of a result of `keystore` or `truststore` in DER."""
    decoded = []
    for kind, _, body in _BLOCK.findall(pem):
        if kind.endswith("CERTIFICATE"):
            with suppress(ValueError):  # OpenSSL has not needed this block
                decoded.append(base64.b64decode(body))
    return decoded


def explain(error: ssl.SSLError) -> str:
    """Describe a failure of TLS without the codes of OpenSSL."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is refused: {error.verify_message.rstrip('.')}"
    reason = (getattr(error, "reason", None) or "unexpected eof").lower().replace("_", " ")
    if "unexpected eof" in reason or reason in {"wrong version number", "record layer failure"}:
        return f"it does not seem to use TLS ({reason})"
    _, alert, name = reason.partition(" alert ")
    return f"it refuses the TLS connection: {name}" if alert else f"TLS failed: {reason}"


def _restricted(context: ssl.SSLContext, settings: Settings) -> ssl.SSLContext:
    for name in _UNSUPPORTED:
        if settings.get(name):
            raise SettingsError(f"{name} is not supported: remove it, and the defaults of Python's ssl apply")
    enabled = settings.get("ssl.enabled.protocols") or ",".join(_VERSIONS)
    versions = [version for name, version in _VERSIONS.items() if name in enabled]
    if not versions:
        raise SettingsError(f"ssl.enabled.protocols={enabled}: choose TLSv1.2, TLSv1.3 or both")
    context.minimum_version, context.maximum_version = versions[0], versions[-1]
    return context


def _load_key(context: ssl.SSLContext, settings: Settings) -> bool:
    """Load the own key and its certificates. Return whether the configs have them."""
    password = settings.get("ssl.key.password", "")  # with None, OpenSSL would ask on the terminal
    inline = _pem(settings, "ssl.keystore.key") + _pem(settings, "ssl.keystore.certificate.chain")
    try:
        if inline:
            with _as_file(inline) as path:
                context.load_cert_chain(path, password=password)
        elif chain := _pem(settings, "ssl.keystore.location"):
            with _as_file(chain) as path, _as_file(_pem(settings, "ssl.key.location") or chain) as key:
                context.load_cert_chain(path, key, password)
        else:
            return False
    except (OSError, ValueError) as error:
        where = "ssl.keystore.key" if inline else f"ssl.keystore.location={settings['ssl.keystore.location']}"
        if reason := getattr(error, "reason", None):
            raise SettingsError(
                f"{where}: OpenSSL refuses the key or the certificate ({reason}); check that they belong together and are strong enough"
            ) from None
        raise SettingsError(f"{where}: the key or the certificate is missing, or ssl.key.password is wrong") from None
    return True


@contextmanager
def _as_file(text: str) -> Iterator[str]:
    """Return the path of a file with this text, because `ssl` reads keys only from files. On Linux the file is on no disk."""
    in_memory = hasattr(os, "memfd_create") and Path("/proc/self/fd").is_dir()
    with os.fdopen(os.memfd_create("key"), "wb") if in_memory else tempfile.NamedTemporaryFile("wb") as file:
        file.write(text.encode())
        file.flush()
        yield f"/proc/self/fd/{file.fileno()}" if in_memory else file.name


def _load_directory(context: ssl.SSLContext, settings: Settings) -> bool:
    """Trust a directory such as /etc/ssl/certs, as librdkafka does. Return whether the truststore is one."""
    location = settings.get("ssl.truststore.location")
    if not location or settings.get("ssl.truststore.certificates"):
        return False
    directory = values.path(location)
    if not os.path.isdir(directory):  # noqa: PTH112  # `Path` raises for a long text, such as a pasted certificate
        return False
    if not any(Path(directory).glob("????????.0")):  # OpenSSL finds a CA only by the hash of its name
        raise SettingsError(
            f"ssl.truststore.location={location}: run `openssl rehash` in this directory, or name a file"
        )
    context.load_verify_locations(capath=directory)
    return True


def _load_trusted(context: ssl.SSLContext, settings: Settings) -> str:
    """Load the trusted certificates, and return them. The text is empty if the configs have none."""
    trusted = _pem(settings, "ssl.truststore.certificates") or _pem(settings, "ssl.truststore.location")
    if trusted:
        try:
            context.load_verify_locations(cadata=trusted)
        except (ssl.SSLError, TypeError, ValueError):
            raise SettingsError("the truststore has no valid certificate: check ssl.truststore.location") from None
    return trusted


def _pem(settings: Settings, name: str) -> str:
    """Return the PEM blocks of a config or of its file. In a config, spaces may replace the line breaks."""
    value = settings.get(name)
    if not value:
        return ""
    is_file = name.endswith(".location")
    advice = "only PEM is supported; convert JKS and PKCS12 with keytool and openssl pkcs12"
    try:
        blocks = _BLOCK.findall(read_file(name, value) if is_file else value)
    except NotTextError as error:
        raise SettingsError(f"{error}; {advice}") from None
    if not blocks:
        raise SettingsError(f"{name}={value}: {advice}" if is_file else f"{name}: {advice}")
    lines = []
    for kind, cipher, body in blocks:
        headers = ["Proc-Type: 4,ENCRYPTED", f"DEK-Info: {cipher}", ""] if cipher else []
        lines += [f"-----BEGIN {kind}-----", *headers, *body.split(), f"-----END {kind}-----"]
    return "\n".join([*lines, ""])
