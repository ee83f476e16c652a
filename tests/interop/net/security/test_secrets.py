"""No log and no usage error has a secret, a changed password ends the old one, and strangers leave no metrics."""

import asyncio
import base64
import logging
from pathlib import Path

import pytest

from support.command import command
from support.observed import metrics_urls, scrape
from support.wire.logins import LoginClient, alter_users, ports_in, upsertion
from support.wire.secured import PASSWORD
from support.workers import QUICK, running, until
from tautolog.client import configs as client_config
from tautolog.local.served import Served
from tautolog.net.security.settings import SettingsError
from tautolog.net.security.web import read_url
from tautolog.protocol.codec import encode_request
from tautolog.protocol.messages.api_keys import API_VERSIONS
from tautolog.protocol.messages.api_versions import ApiVersionsRequest
from tautolog.worker import Worker

SECRET = "s3cr3t"


@pytest.mark.parametrize("mechanism", ["PLAIN", "OAUTHBEARER"])
def test_debug_log_of_a_transactional_worker_has_no_secret(secured, caplog, mechanism):
    security, others = client_config.split(secured.client_config("SASL_SSL", mechanism))
    kafka = QUICK | client_config.for_aiokafka(security)
    worker = Worker(
        f"debug-{mechanism}",
        bootstrap=others["bootstrap.servers"],
        guarantee="transactional",
        store="memory:",
        kafka=kafka,
    )
    topic, handled = f"debug-{mechanism}", []
    worker.on(topic)(handled.append)

    async def scenario():
        await worker.send(topic, "order")
        async with running(worker):
            await until(lambda: handled)

    with caplog.at_level(logging.DEBUG):
        asyncio.run(scenario())
    secret = PASSWORD if mechanism == "PLAIN" else Path(secured.issuer["token"]).read_text()[:60]
    assert "SaslAuthenticateRequest" in caplog.text
    assert secret not in caplog.text


@pytest.mark.parametrize("name", ["ssl.key.location", "ssl.certificate.location", "ssl.ca.location"])
@pytest.mark.parametrize("form", ["pem", "body", "base64"])
def test_key_that_is_given_as_a_location_is_not_shown(secured, name, form):
    pem = Path(secured.issuer["ann"]).read_text().partition("-----BEGIN CERT")[0]
    value = {"pem": pem, "body": "".join(pem.splitlines()[1:-1]), "base64": base64.b64encode(pem.encode()).decode()}[
        form
    ]
    config = secured.client_config("SSL", certificate="ann") | {name: value}
    code, text = command("topic", "list", *(f"-X{key}={text}" for key, text in config.items()))
    assert (code, "not its location" in text, value[40:60] in text) == (64, True, False)


@pytest.mark.parametrize(
    "url",
    [
        f"https://ann:{SECRET}@127.0.0.1/keys",
        f"https://ann:{SECRET}/more@127.0.0.1/keys",
        f"ann:{SECRET}@127.0.0.1/keys",
        f"https://127.0.0.1:1/my keys?key={SECRET}",
        f"eyJhbGci.{SECRET}.signature",
    ],
)
def test_secret_in_an_address_is_not_shown(url):
    with pytest.raises(SettingsError, match=r"^url=") as refusal:
        read_url("url", url, {})
    assert SECRET not in str(refusal.value)


@pytest.mark.parametrize("text", [SECRET, f"={SECRET}", f"sasl.password:{SECRET}", f"sasl.password {SECRET}"])
def test_config_without_a_name_or_an_equals_sign_is_not_shown(text):
    code, message = command("topic", "list", "-X", text)
    assert (code, "write NAME=VALUE" in message, SECRET in message) == (64, True, False)


def test_config_of_a_broker_without_an_equals_sign_is_not_shown(tmp_path):
    code, message = command("serve", "--data", tmp_path, "--set", f"first.user.password:{SECRET}")
    assert (code, "first.user.password…" in message, SECRET in message) == (64, True, False)


@pytest.mark.parametrize("words", [("sasl.password", SECRET), (f"sasl.password:{SECRET}==",)])
@pytest.mark.parametrize("line", ["topic list -X", "serve --data /dev/null --set"])
def test_value_after_another_separator_is_not_shown(line, words):
    """A key in Base64 ends with equals signs."""
    code, message = command(*line.split(), *words)
    assert (code, "write NAME=VALUE" in message, SECRET in message) == (64, True, False)


def test_unknown_name_of_a_dynamic_config_is_shown_without_its_value(tmp_path):
    with Served(tmp_path) as served:
        for text in (f"ssl.key.password:{SECRET}", f"ssl.key.password:{SECRET}=="):
            code, message = command("cluster", "config", "--broker", 1, text, "--bootstrap", served.bootstrap)
            assert (code, "no config ssl.key.password…" in message, SECRET in message) == (64, True, False)


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    settings = {
        "listeners": "ONE://127.0.0.1:0,OTHER://127.0.0.1:0",
        "listener.security.protocol.map": "ONE:SASL_PLAINTEXT,OTHER:SASL_PLAINTEXT",
        "listener.name.one.sasl.enabled.mechanisms": "PLAIN",
        "listener.name.other.sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
        "connection.failed.authentication.delay.ms": "0",
        "first.user.name": "admin",
        "first.user.password": PASSWORD,
    }
    with Served(tmp_path_factory.mktemp("logins"), settings, arguments=["--metrics", "127.0.0.1:0"]) as served:
        yield served


def test_plain_prefers_the_credentials_of_an_enabled_mechanism(broker):
    ports = ports_in(broker.log_text())

    def accepted(user):
        for listener in ("ONE", "OTHER"):
            for password in ("old", "new"):
                with LoginClient(ports[listener]) as client:
                    if not client.log_in(user, password, "PLAIN").error_code:
                        yield password

    with LoginClient(ports["ONE"]) as admin:
        admin.log_in("admin", PASSWORD, "PLAIN")
        alter_users(admin, upsertion("ann", "old", mechanism=1), upsertion("bob", "old", mechanism=1))
        alter_users(admin, upsertion("ann", "new", mechanism=2))
    assert (list(accepted("ann")), list(accepted("bob"))) == (["new", "new"], ["old", "old"])


def test_client_id_counts_only_after_the_login(broker):
    for name in ("stranger", "member"):
        with LoginClient(ports_in(broker.log_text())["ONE"]) as client:
            if name == "member":
                client.log_in("admin", PASSWORD, "PLAIN")
            client.socket.sendall(b"".join(encode_request(API_VERSIONS, 0, 1, name, ApiVersionsRequest())))
            assert client.socket.recv(1)
    labels = {label for key in scrape(metrics_urls(broker)[0]) for label in key[1:]}
    assert labels & {"stranger", "member"} == {"member"}
