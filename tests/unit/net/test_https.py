"""Requests to an identity provider or a schema registry, and the client configs that concern them."""

import base64
import json
import shutil
import ssl
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from support.wire.node_certificates import Pair, trust
from support.wire.secured import Issuer
from tautolog.client import configs
from tautolog.client.errors import InvalidInput
from tautolog.client.schemas.registry import Registry
from tautolog.core.configs.broker import BrokerConfig
from tautolog.net.security import web
from tautolog.net.security.token_source import TOKEN_FUNCTION, TOKEN_URL, URLENCODE
from tautolog.net.security.tokens import URL, Tokens

HANDLER = "sasl.login.callback.handler.class"
ROOT = Pair("root")
CA = Pair("intermediate", ROOT, is_ca=True)
"""The clients trust only this one, which `urlopen` refuses before Python 3.13. Later ones miss its key usage."""


class Provider(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.login = base64.b64decode(self.headers.get("Authorization", "").removeprefix("Basic ")).decode()
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(self.server.response).encode())

    do_POST = do_GET  # noqa: N815  # the name that the base class calls


@pytest.fixture
def provider(tmp_path, monkeypatch):
    monkeypatch.setenv("no_proxy", "localhost")
    Pair("provider", CA).install(tmp_path)
    trust(tmp_path, CA)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "node.crt", tmp_path / "node.key")
    with HTTPServer(("127.0.0.1", 0), Provider) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.url = f"https://localhost:{server.server_port}"
        server.ca = tmp_path / "ca.crt"
        server.jaas = f'M required ssl.truststore.location="{server.ca}" ssl.truststore.type="PEM"'
        server.response = {"access_token": "token", "schema": '"int"'}
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def get_token(provider, more):
    login = {"sasl.jaas.config": f'{provider.jaas} clientId="shop" clientSecret="a+b/=";'}
    oauth = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", TOKEN_URL: provider.url}
    security, _ = configs.split(oauth | login | more)
    return security.tokens.last.fallback().value


@pytest.mark.parametrize(
    ("more", "login"),
    [({}, "shop:a+b/="), ({URLENCODE: "false"}, "shop:a+b/="), ({URLENCODE: "True"}, "shop:a%2Bb%2F%3D")],
)
def test_command_trusts_the_ca_of_the_jaas_config_and_encodes_the_secret_on_request(provider, more, login):
    assert (get_token(provider, more), provider.login) == ("token", login)


def test_command_trusts_the_ca_of_librdkafkas_configs(provider):
    login = {"sasl.jaas.config": 'M required clientId="shop" clientSecret="secret";'}
    assert get_token(provider, login | {"https.ca.location": str(provider.ca)}) == "token"
    assert get_token(provider, login | {"https.ca.pem": provider.ca.read_text()}) == "token"
    assert get_token(provider, {"https.ca.location": "probe"}) == "token"


def test_broker_trusts_the_ca_of_the_jaas_config(provider, tmp_path):
    issuer = Issuer(tmp_path)
    provider.response = json.loads(Path(issuer["keys"]).read_text())
    more = {URL: provider.url, "listener.name.any.oauthbearer.sasl.jaas.config": provider.jaas}
    tokens = Tokens(BrokerConfig(issuer.settings() | more).security_of("ANY", "OAUTHBEARER"), print)
    assert tokens.check(issuer.token().encode())[0] == "ann"


def test_registry_has_the_rules_of_a_kafka_connection(provider, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(provider.ca))
    assert Registry(provider.url).schema(1, None).text == '"int"'


@pytest.mark.parametrize(
    ("more", "text"),
    [
        ({"sasl.jaas.config": ""}, "certificate is refused.*for a private CA, add ssl.truststore.location"),
        ({"sasl.jaas.config": 'M required ssl.trust="x";'}, "unknown option ssl.trust:"),
        ({"sasl.jaas.config": 'M required ssl.cipher.suites="x";'}, "in sasl.jaas.config, ssl.cipher.suites"),
        ({"https.ca.locaton": "ca.crt"}, "no config with this name"),
        ({"sasl.jaas.config": "", "https.ca.location": "missing.crt"}, "in https.ca.location, .*No such file"),
        ({"sasl.mechanism": "PLAIN"}, "works only for OAUTHBEARER"),
        ({URLENCODE: "perhaps"}, "choose true or false"),
        ({HANDLER: "com.x.Own"}, "cannot run Java classes"),
        ({"security.providers": "com.x.Own"}, "cannot run Java classes"),
        ({"sasl.oauthbearer.assertion.file": "jwt"}, "is not supported"),
    ],
)
def test_setting_that_cannot_work_is_refused(provider, more, text):
    with pytest.raises(InvalidInput, match=text):
        get_token(provider, more)


@pytest.mark.parametrize(
    "more",
    [
        {HANDLER: "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler"},
        {HANDLER: "com.x.Own", TOKEN_URL: "", TOKEN_FUNCTION: "secrets:token_hex"},
        {HANDLER: ""},
    ],
)
def test_class_is_accepted_if_the_command_does_its_work(provider, more):
    assert get_token(provider, more)


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
def test_directory_of_cas_is_a_truststore(provider, tmp_path):
    directory = tmp_path / "certs"
    directory.mkdir()
    trust(directory, CA)
    settings = {"security.protocol": "SSL", "ssl.ca.location": str(directory)}
    with pytest.raises(InvalidInput, match="openssl rehash"):
        configs.split(settings)
    subprocess.run(["openssl", "rehash", directory], check=True)
    assert configs.split(settings)[0].tls
    assert "token" in web.read_url("url", provider.url, {"ssl.truststore.location": str(directory)})
