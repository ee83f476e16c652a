"""The certificates of nodes, with the faults that a company's CA makes."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID

PEM = serialization.Encoding.PEM


class Pair:
    """A key and its certificate, which is `age` days old and has `left` days more. A root CA has no issuer."""

    def __init__(
        self,
        name,
        issuer=None,
        *,
        age=1,
        left=365,
        host="localhost",
        only_server=False,
        is_ca=False,
        key_ids=False,
        renews=None,
    ):
        now = datetime.now(UTC).replace(microsecond=0)
        self.end = now + timedelta(days=left)
        self._key = renews._key if renews else ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name.from_rfc4514_string(f"CN={name}")
        signer = issuer or self
        begin = now - timedelta(days=age)
        serial = x509.random_serial_number()
        builder = x509.CertificateBuilder(signer._name, self._name, self._key.public_key(), serial, begin, self.end)
        extensions = [x509.SubjectAlternativeName([x509.DNSName(host)])]
        if is_ca or issuer is None:
            extensions.append(x509.BasicConstraints(ca=True, path_length=None))
        if key_ids:
            extensions.append(x509.SubjectKeyIdentifier.from_public_key(self._key.public_key()))
            extensions.append(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer._key.public_key()))
        if only_server:
            extensions.append(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]))
        for extension in extensions:
            builder = builder.add_extension(extension, critical=False)
        self.certificate = builder.sign(signer._key, hashes.SHA256()).public_bytes(PEM)
        self.key = self._key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())

    def install(self, folder, *chain):
        write(folder / "node.key", self.key)
        write(folder / "node.crt", b"".join(pair.certificate for pair in (self, *chain)))


def trust(folder, *pairs):
    write(folder / "ca.crt", b"".join(pair.certificate for pair in pairs))


def write(path, content):
    """Give the file a new inode, because its times may not change between two quick writes."""
    new = path.with_suffix(".new")
    new.write_bytes(content)
    new.replace(path)


def node_settings(folder):
    """The configs of "Deploy on three hosts" for these files, but with TLS alone for clients."""
    return {
        "listener.security.protocol.map": "CONTROLLER:SSL",
        "listener.name.controller.ssl.client.auth": "required",
        "ssl.keystore.location": str(folder / "node.crt"),
        "ssl.key.location": str(folder / "node.key"),
        "ssl.truststore.location": str(folder / "ca.crt"),
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS;User:CN=node",
    }
