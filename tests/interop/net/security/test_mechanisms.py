"""SCRAM, tokens and the security configs, without a broker."""

import json
import threading
from base64 import b64decode, b64encode
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import jwt
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from support.served import wait_for
from support.wire.secured import Issuer
from tautolog.common.steps import finish
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.metadata.records import RemoveUserScramCredentialRecord, encode
from tautolog.net.security.client import ClientSecurity
from tautolog.net.security.mechanisms import advance, with_token
from tautolog.net.security.policy import Security
from tautolog.net.security.settings import SettingsError
from tautolog.net.security.tls import server_context
from tautolog.net.security.token_source import TOKEN_URL
from tautolog.net.security.tokens import URL, Tokens
from tautolog.protocol.scram import BY_NAME, LoginError

SHA_256 = BY_NAME["SCRAM-SHA-256"]
KEYS = SHA_256.from_password("user", "pencil", b64decode("W22ZaJ0SNY7soEsUEjb6gQ=="))


def scram_until_the_proof(nonce=b"%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"):
    client = SHA_256.client("user", "pencil", b"rOprNGfwEbeRWgbNEkqO")
    server = SHA_256.server(next(client), {"user": KEYS}.get, nonce)
    return client, server, client.send(next(server))


def test_scram_gives_the_example_of_rfc_7677():
    _, server, proof = scram_until_the_proof()
    assert proof.endswith(b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=")
    assert advance(server, proof) == ("user", b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=")


def test_scram_refuses_a_recorded_proof_and_a_false_server():
    client, _, proof = scram_until_the_proof()
    assert isinstance(advance(scram_until_the_proof(b"another")[1], proof), LoginError)
    assert isinstance(advance(client, b"v=" + b64encode(bytes(32))), LoginError)


def test_snapshot_has_the_credentials():
    before, after = Metadata(), Metadata()
    records = [KEYS, KEYS._replace(name="gone"), RemoveUserScramCredentialRecord("gone", 1)]
    before.commit([encode(record) for record in records], 3)
    finish(after.restoring(before.snapshot(), 3))
    assert after.image.users == {"user": {1: KEYS}}


@pytest.fixture(scope="module")
def issuer(tmp_path_factory):
    return Issuer(tmp_path_factory.mktemp("issuer"))


def tokens_of(settings, lines=None):
    return Tokens(BrokerConfig(settings).security_of("ANY"), lambda _, text: lines.append(text))


@pytest.mark.parametrize(
    "wrong",
    [
        *({claim: None} for claim in ("exp", "sub", "aud", "iss")),
        *({"exp": value} for value in (1, float("inf"), [])),
        {"aud": "other"},
        {"iss": "issue"},
        *({"sub": value} for value in (7, "", " ")),
        *({"exp": value} for value in ("99999999999", 10**30)),
        *({claim: value} for claim in ("iat", "nbf") for value in ("5", True, -5)),
        *({"scope": value} for value in (7, [7])),
        {"nbf": 2**40},
        {"key": ec.generate_private_key(ec.SECP256R1())},
        {"key": "", "algorithm": "none"},
        {"key": "x" * 32, "algorithm": "HS256"},
    ],
)
def test_wrong_token_is_refused(issuer, wrong):
    tokens = tokens_of(issuer.settings())
    assert tokens.check(issuer.token().encode())[0] == "ann"
    with pytest.raises(LoginError):
        tokens.check(issuer.token(**wrong).encode())


@pytest.mark.quick
def test_tokens_and_rotated_keys_come_from_an_identity_provider(tmp_path):
    class Provider(BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + Path(issuer["keys"]).read_bytes())

        def do_POST(self):
            assert self.rfile.read(int(self.headers["Content-Length"])) == b"grant_type=client_credentials"
            token = issuer.token(sub=b64decode(self.headers["Authorization"].split()[1]).decode())
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps({"access_token": token}).encode())

    def user(token):
        return advance(with_token(tokens.check, f"n,,\x01auth=Bearer {token}\x01\x01".encode()), None).user

    issuer = Issuer(tmp_path)
    with HTTPServer(("127.0.0.1", 0), Provider) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}"
        login = {"sasl.mechanism": "OAUTHBEARER", "sasl.jaas.config": "M required clientId=a clientSecret='b';"}
        client = ClientSecurity({"security.protocol": "SASL_PLAINTEXT", TOKEN_URL: url, **login})
        tokens = tokens_of(issuer.settings() | {URL: url}, [])
        tokens.start()
        old = client.tokens.fetch().value
        assert user(old) == "a:b"
        issuer.rotate("second")
        wait_for(lambda: user(issuer.token()) == "ann")
        assert user(old) == ""
        server.shutdown()


def test_key_without_an_algorithm_has_each_one_of_its_kind(tmp_path):
    issuer, of_rsa, of_curve = (
        Issuer(tmp_path),
        rsa.generate_private_key(65537, 2048),
        ec.generate_private_key(ec.SECP384R1()),
    )
    listed = [
        jwt.algorithms.RSAAlgorithm.to_jwk(of_rsa.public_key(), as_dict=True),
        jwt.algorithms.ECAlgorithm.to_jwk(of_curve.public_key(), as_dict=True),
    ]
    Path(issuer["keys"]).write_text(json.dumps({"keys": [{}, *(key | {"kid": "first"} for key in listed)]}))
    tokens = tokens_of(issuer.settings())
    for key, algorithm in ((of_rsa, "RS256"), (of_rsa, "RS512"), (of_rsa, "PS256"), (of_curve, "ES384")):
        assert tokens.check(issuer.token(key, algorithm).encode())[0] == "ann"


@pytest.mark.quick
def test_any_exception_of_a_mechanism_refuses_the_login():
    refusal = advance(with_token({}.__getitem__, b"n,,\x01auth=Bearer secret\x01\x01"), None)
    assert str(refusal) == "the login cannot be checked: KeyError"


@pytest.mark.quick("stored1")
@pytest.mark.parametrize(
    "stored", [{}, {"listener.name.ssl.ssl.keystore.location": "missing.pem"}, {"ssl.cipher.suites": "X"}]
)
def test_bad_key_or_stored_value_does_not_block_a_new_truststore(tmp_path, stored):
    issuer = Issuer(tmp_path)
    config = BrokerConfig(issuer.settings() | {"ssl.client.auth": "required"})
    policy = Security(config, ["SSL"], None, print).policies["SSL"]
    old = policy.current().tls.get_ca_certs()
    config.change(for_all={}, for_this=stored)
    Path(issuer["broker"]).write_text("half of a file")
    type(issuer.ca)().cert_pem.write_to_path(issuer["ca"])
    (new,) = policy.current().tls.get_ca_certs()
    assert new not in old


@pytest.mark.quick
def test_mistyped_name_in_the_protocol_map_is_refused():
    with pytest.raises(SettingsError, match="protects PLAINTXT"):
        Security(BrokerConfig({"listener.security.protocol.map": "PLAINTXT:SASL_SSL"}), ["PLAINTEXT"], None, print)


def test_replication_without_the_requested_tls_is_refused():
    config = BrokerConfig({"security.inter.broker.protocol": "SSL"})
    with pytest.raises(SettingsError, match="is refused"):
        Security(config, ["PLAINTEXT"], "CONTROLLER", print, replicates=True)


@pytest.mark.quick
def test_logins_without_a_listener_for_them_cause_a_warning():
    config, lines = BrokerConfig({"ssl.client.auth": "required", "sasl.enabled.mechanisms": "PLAIN"}), []
    Security(config, ["PLAINTEXT"], None, lambda _, text: lines.append(text)).attach(config, dict)
    assert [line.split()[0] for line in lines] == ["ssl.client.auth", "sasl.enabled.mechanisms"]


def test_key_can_be_encrypted_and_in_the_config(issuer):
    pem = Path(issuer["broker"]).read_text()
    key = serialization.load_pem_private_key(pem.encode(), None).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(b"word")
    )
    settings = {
        "ssl.keystore.key": key.decode().replace("\n", " "),
        "ssl.keystore.certificate.chain": pem[pem.index("-----BEGIN CERTIFICATE") :].replace("\n", ""),
    }
    server_context(settings | {"ssl.key.password": "word"})
    with pytest.raises(SettingsError, match="password is wrong"):
        server_context(settings)


@pytest.mark.parametrize(
    ("name", "value", "reason"),
    [
        ("allow.anonymous.listeners", "", "impersonate a node"),
        ("first.user.password", "", "set together"),
        ("listener.security.protocol.map", "SSL:TLS", "TLS is unknown"),
        ("listener.security.protocol.map", "CONTROLLER:SASL_SSL", "sasl.mechanism.controller.protocol is GSSAPI"),
        ("principal.builder.class", "com.example.Builder", "cannot run Java classes"),
        ("sasl.enabled.mechanisms", "GSSAPI", "choose from PLAIN"),
        ("sasl.jaas.config", 'M required user_a="hidden', "cannot be read"),
        ("sasl.oauthbearer.expected.audience", "", "needs sasl.oauthbearer.expected.audience"),
        (URL, f"file:{__file__}", "not a key set"),
        ("ssl.cipher.suites", "X", "not supported"),
        ("ssl.enabled.protocols", "TLSv1.1", "choose TLSv1.2"),
        ("ssl.keystore.key", "hidden", "only PEM"),
        ("ssl.keystore.location", "/dev/zero", "regular file"),
        ("ssl.principal.mapping.rules", "RULE:a/$1/", "invalid group"),
        ("ssl.truststore.location", "", "needs ssl.truststore.location"),
    ],
)
def test_wrong_config_is_explained_without_its_secret(issuer, name, value, reason):
    good = issuer.settings() | {"allow.anonymous.listeners": "CONTROLLER", "ssl.client.auth": "required"}
    with pytest.raises(SettingsError, match=reason) as refusal:
        Security(BrokerConfig(good | {name: value}), ["SSL", "SASL_SSL"], "CONTROLLER", print)
    assert "hidden" not in str(refusal.value)


@pytest.mark.quick("SASL_SSL")
@pytest.mark.parametrize("listener", ["SSL", "SASL_SSL"])
def test_config_of_a_running_listener_may_have_the_white_space_of_java(issuer, listener):
    config = BrokerConfig(issuer.settings())
    policy = Security(config, [listener], None, print).policies[listener]
    config.change(for_all={}, for_this={f"listener.name.{listener.lower()}.ssl.client.auth": "\x01required"})
    assert policy.current().tls.verify_mode.name == "CERT_REQUIRED"


@pytest.mark.quick("ssl.client.auth-required")
@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("ssl.client.auth", "required"),
        ("security.inter.broker.protocol", "SSL"),
        ("inter.broker.listener.name", "sasl_ssl"),
        ("super.users", "User:admin"),
        ("allow.everyone.if.no.acl.found", "false"),
    ],
)
def test_protection_without_an_effect_causes_a_warning(issuer, name, value):
    others = {"sasl.enabled.mechanisms": "PLAIN", "allow.anonymous.listeners": "CONTROLLER"}
    config, lines = BrokerConfig(issuer.settings() | others | {name: value}), []
    Security(config, ["SASL_SSL"], "CONTROLLER", lambda _, text: lines.append(text)).attach(config, dict)
    assert [line.split()[0] for line in lines] == [name]
