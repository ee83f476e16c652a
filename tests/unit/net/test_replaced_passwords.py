"""A connection that rests on a replaced password ends after an hour, or at once if the operator wants that."""

from types import SimpleNamespace

import pytest

from support.broker.piped_broker import PipedBroker, _Transport
from support.wire.logins import LoginClient, upsertion
from support.wire.raw_client import batch, produce_request
from tautolog.common.steps import finish
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.metadata.records import encode
from tautolog.net.security.login import connections_of
from tautolog.net.security.mechanisms import advance, plain_mechanism
from tautolog.net.security.policy import Security
from tautolog.protocol import scram
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    ScramCredentialDeletion,
)
from tautolog.protocol.messages.api_keys import ALTER_USER_SCRAM_CREDENTIALS, PRODUCE

MINUTE_MS = 60_000
SHA_256 = scram.BY_NAME["SCRAM-SHA-256"]
CLIENTS = "SASL_PLAINTEXT"
LIST = "listener.name.sasl_plaintext.plain.sasl.jaas.config"
OF_NODES = "listener.name.controller.sasl.jaas.config"
SETTINGS = {
    "listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN",
    "sasl.mechanism.controller.protocol": "SCRAM-SHA-256",
    "connections.max.reauth.ms": str(1000 * MINUTE_MS),
    "allow.anonymous.listeners": "PLAINTEXT",
    "first.user.name": "admin",
    "first.user.password": "secret",
    LIST: 'M required user_ann="old" user_bob="same";',
    OF_NODES: 'M required username="node" password="old" user_next="same";',
}


class PipedClient(LoginClient):
    def __init__(self, broker, listener):
        self._broker = broker
        self._transport = _Transport("127.0.0.1")
        self.connection = connections_of(broker.security.policies[listener])(broker._listener)
        self.connection.connection_made(self._transport)

    def ask(self, key, version, body):
        self._broker.feed_together([(self.connection, b"".join(encode_request(key, version, 1, "test", body)))])
        return decode_response(key, version, memoryview(self._transport.writes.pop())[4:])[1]


class Logins(PipedBroker):
    def __init__(self):
        super().__init__(SETTINGS)
        self.clients = []
        self.audit = []
        self.disconnected = lambda _peer: None
        self._listener.say = lambda _level, text: self.audit.append(text)
        self._listener.loop.call_later = lambda *_: SimpleNamespace(cancel=lambda: None)
        self.security = Security(self.node.config, [CLIENTS], "CONTROLLER", lambda *_: None)
        self.security.attach(self.node.config, lambda: self.node.image.users)
        self.node.metadata.subscribe(self.security.note_revocations)
        self.change(upsertion("ann", "old"), upsertion("bob", "same"))

    def change(self, *upsertions, deletions=()):
        body = AlterUserScramCredentialsRequest(list(deletions), list(upsertions))
        assert not any(result.error_code for result in self.ask(ALTER_USER_SCRAM_CREDENTIALS, 0, body).results)

    def configure(self, name, value):
        self.node.config.change(for_all={}, for_this={name: value})
        self.security.refresh()

    def log_in(self, user, password, mechanism="SCRAM-SHA-256", listener=CLIENTS):
        client = PipedClient(self, listener)
        assert client.log_in(user, password, mechanism).error_code == 0
        self.clients.append(client)
        return client

    def open_after(self, minutes):
        """Return the clients that are left after a sweep now, and one after this time."""
        for pause_ms in (0, minutes * MINUTE_MS):
            self.now_ms += pause_ms
            for client in self.clients:
                client.connection.sweep(self.now_ms, idle_ms=2**40)
        return [client for client in self.clients if not client.connection.closed]


def disconnecting(user, password):
    change = upsertion(user)
    change.salt = scram.DISCONNECTING_SALT + b"salt"
    change.salted_password = SHA_256.salted(password, change.salt, change.iterations)
    return change


def test_only_the_connections_with_the_old_password_end_after_an_hour():
    broker = Logins()
    old = broker.log_in("ann", "old")
    renewed = broker.log_in("ann", "old")
    other = broker.log_in("bob", "same")
    assert broker.open_after(120) == [old, renewed, other]
    broker.change(upsertion("ann", "new"))
    new = broker.log_in("ann", "new")
    assert broker.open_after(59) == [old, renewed, other, new]
    assert renewed.log_in("ann", "new").error_code == 0
    assert broker.open_after(1) == broker.open_after(120) == [renewed, other, new]
    assert 'user=ann reason="the password of this connection was replaced an hour ago"' in broker.audit[-1]


def test_second_replacement_gives_the_first_password_no_more_time():
    broker = Logins()
    first = broker.log_in("ann", "old")
    broker.change(upsertion("ann", "second"))
    second = broker.log_in("ann", "second")
    assert broker.open_after(40) == [first, second]
    broker.change(upsertion("ann", "third"))
    assert broker.open_after(20) == [second]
    assert broker.open_after(40) == []


def test_removed_mechanism_counts_as_a_replaced_password():
    broker = Logins()
    broker.change(upsertion("ann", "old", mechanism=2))
    removed = broker.log_in("ann", "old")
    kept = broker.log_in("ann", "old", "SCRAM-SHA-512")
    broker.change(deletions=[ScramCredentialDeletion("ann", 1)])
    assert broker.open_after(59) == [removed, kept]
    assert broker.open_after(1) == [kept]


@pytest.mark.parametrize(
    ("config", "value", "users", "way"),
    [
        (LIST, 'M required user_ann="new" user_bob="same";', ("ann", "bob"), {"mechanism": "PLAIN"}),
        (OF_NODES, 'M required username="next" password="same";', ("node", "next"), {"listener": "CONTROLLER"}),
    ],
    ids=["list of PLAIN", "nodes"],
)
def test_password_that_leaves_the_configs_ends_after_an_hour(config, value, users, way):
    broker = Logins()
    old = broker.log_in(users[0], "old", **way)
    same = broker.log_in(users[1], "same", **way)
    broker.configure(config, value)
    assert broker.open_after(59) == [old, same]
    assert broker.open_after(1) == [same]


def test_login_of_plain_rests_on_the_stored_password():
    users = {"ann": {1: SHA_256.from_password("ann", "old", b"salt")}}
    plain = plain_mechanism({}, lambda: users, 0)
    used = advance(plain.begin(b"\0ann\0old"), None).password_id
    assert used is not None
    assert used == plain.password_id("ann")
    users["ann"][1] = SHA_256.from_password("ann", "new", b"salt")
    assert used != plain.password_id("ann")


def test_disconnect_ends_the_earlier_logins_of_each_mechanism_although_another_change_follows():
    broker = Logins()
    broker.change(upsertion("ann", "old", mechanism=2))
    broker.log_in("ann", "old")
    broker.log_in("ann", "old", "SCRAM-SHA-512")
    other = broker.log_in("bob", "same")
    broker.change(disconnecting("ann", "new"))
    new = broker.log_in("ann", "new")
    broker.change(upsertion("ann", "newer"))
    assert broker.open_after(0) == [other, new]


@pytest.mark.parametrize("half_closes", [False, True])
@pytest.mark.parametrize("cause", ["hour", "disconnect", "expiry"])
def test_producer_gets_the_response_to_each_stored_record_before_its_connection_ends(cause, half_closes, monkeypatch):
    """Otherwise a producer without idempotence, as librdkafka is by default, would repeat the record."""
    broker = Logins()
    broker.create("orders", 1)
    client = broker.log_in("ann", "old")
    connection, transport = client.connection, client._transport
    transport.write_eof = transport.close = lambda: transport.writes.append("end")
    if cause != "expiry":
        broker.change(upsertion("ann", "new") if cause == "hour" else disconnecting("ann", "new"))

    def produce():
        data = b"".join(encode_request(PRODUCE, 9, 1, "test", produce_request("orders", batch([b"paid"]))))
        connection.get_buffer(-1)[: len(data)] = data
        connection.buffer_updated(len(data))
        broker.feed_together([])

    held = []
    with monkeypatch.context() as patch:
        patch.setattr(broker, "carry_out", held.append)  # as if the followers were slow
        produce()
        broker.open_after(1000 if cause == "expiry" else 60)
        produce()
    assert "login-refused" in broker.audit[-1]
    if half_closes:
        assert connection.eof_received(), "asyncio would close the connection"
    assert transport.writes == []
    for effect in held:
        broker.carry_out(effect)
    broker.feed_together([])
    response, end = transport.writes
    (stored,) = decode_response(PRODUCE, 9, memoryview(response)[4:])[1].responses[0].partition_responses
    assert (stored.error_code, stored.base_offset, end) == (0, 0, "end")
    assert broker.log_in("bob", "same").end_offset("orders") == 1


def test_broker_that_catches_up_from_a_snapshot_learns_of_a_disconnect_once():
    metadata = Metadata()
    seen = []
    metadata.subscribe(lambda changes: seen.append(changes.disconnected_users))
    metadata.publish()
    ann = SHA_256.from_password("ann", "new", scram.DISCONNECTING_SALT)
    bob = SHA_256.from_password("bob", "new", b"salt")
    for end_offset in (10, 20):
        finish(metadata.restoring([encode(ann), encode(bob)], end_offset))
    assert seen == [[], ["ann"], []]
