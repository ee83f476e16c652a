"""A deleted or disconnected user loses its connections. A deleted one also loses its permissions, and no one else does."""

import json
from contextlib import ExitStack

import pytest

from support.command import command
from support.forking import Served
from support.served import wait_for
from support.wire.logins import LoginClient, alter_users, upsertion
from support.wire.secured import PASSWORD, Secured
from tautolog.core.configs.definitions import STANDARD_AUTHORIZER
from tautolog.core.metadata import releases
from tautolog.protocol.errors import ErrorCode

SETTINGS = {
    "authorizer.class.name": STANDARD_AUTHORIZER,
    "super.users": "User:admin",
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "SCRAM-SHA-512",
    "first.user.name": "admin",
    "first.user.password": PASSWORD,
}


def run(address, line, code=0, user="admin"):
    login = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-512", f"sasl.username={user}"]
    options = [part for config in (*login, f"sasl.password={PASSWORD}") for part in ("-X", config)]
    result = command(*line.split(), *options, "--bootstrap", address, stdin=PASSWORD.encode())
    assert result[0] == code, (line, result)
    return result[1]


def test_only_the_connections_of_a_deleted_user_are_closed(secured):
    with ExitStack() as stack:

        def log_in(user, mechanism="SCRAM-SHA-256"):
            client = stack.enter_context(secured.connect())
            assert client.log_in(user, "secret", mechanism).error_code == 0
            return client

        admin = stack.enter_context(secured.admin())
        alter_users(admin, *map(upsertion, ("ann", "replaced", "rotated")))
        deleted = [log_in("ann"), log_in("ann", "PLAIN"), log_in("replaced")]
        with_token = stack.enter_context(secured.connect())
        with_token.handshake("OAUTHBEARER")
        with_token.authenticate(f"n,,\x01auth=Bearer {secured.issuer.token()}\x01\x01".encode())
        others = [admin, log_in("rotated"), with_token, stack.enter_context(secured.connect("SSL", "ann"))]
        alter_users(admin, upsertion("rotated", "new", mechanism=2))
        alter_users(admin, ("ann", 1), ("replaced", 1), ("rotated", 1))
        alter_users(admin, upsertion("replaced"))
        others.append(log_in("replaced"))
        wait_for(lambda: not any(client.is_served() for client in deleted))
        assert [client.is_served() for client in others] == [True] * len(others)
        assert 'user=ann reason="the user is deleted"' in secured.log_text()
        alter_users(admin, ("replaced", 1), ("rotated", 2))


def test_each_broker_closes_them_and_a_forgotten_authorizer_locks_no_node_out(tmp_path):
    with Served(tmp_path, SETTINGS, brokers=3) as served:
        run(served.bootstrap, "user add shop")
        run(served.bootstrap, "acl add billing --operation read --topic orders")
    forgetful = {name: text for name, text in SETTINGS.items() if name != "authorizer.class.name"}
    with Served(tmp_path, forgetful, brokers=3) as served, ExitStack() as stack:
        run(served.bootstrap, "topic create orders --replication-factor 3")
        assert "TOPIC_AUTHORIZATION_FAILED" in run(served.bootstrap, "topic create mine", 1, "shop")
        ports = [int(address.rpartition(":")[2]) for address in served.bootstrap.split(",")]
        clients = [stack.enter_context(LoginClient(port)) for port in ports]
        assert [client.log_in("shop", PASSWORD, "SCRAM-SHA-512").error_code for client in clients] == [0, 0, 0]
        run(served.bootstrap, "user delete shop")
        wait_for(lambda: not any(client.is_served() for client in clients))


def test_each_broker_closes_the_connections_of_a_user_that_is_disconnected(tmp_path, monkeypatch):
    with Served(tmp_path, SETTINGS, brokers=3) as served, ExitStack() as stack:
        assert "does not exist" in run(served.bootstrap, "user add shop --disconnect", 1)
        run(served.bootstrap, "user add shop")
        run(served.bootstrap, "acl add shop --operation alter --cluster")
        ports = [int(address.rpartition(":")[2]) for address in served.bootstrap.split(",")]
        clients = [stack.enter_context(LoginClient(port)) for port in ports]
        assert [client.log_in("shop", PASSWORD, "SCRAM-SHA-512").error_code for client in clients] == [0, 0, 0]
        assert "end in an hour" in run(served.bootstrap, "user add shop", user="shop")
        with monkeypatch.context() as patch:
            patch.setattr(releases, "FEATURE", "unknown.to.the.brokers")
            assert "can stay" in run(served.bootstrap, "user add shop")
            assert "nothing has changed" in run(served.bootstrap, "user add shop --disconnect", 1)
        assert all(client.is_served() for client in clients)
        assert "within seconds" in run(served.bootstrap, "user add shop --disconnect")
        wait_for(lambda: not any(client.is_served() for client in clients))
        run(served.bootstrap, "user list", user="shop")


@pytest.mark.parametrize("is_open", [False, True])
def test_deletion_takes_the_allow_acls_and_opens_no_topic(tmp_path, is_open):
    with Served(tmp_path, SETTINGS | {"allow.everyone.if.no.acl.found": str(is_open)}) as served:
        address = served.bootstrap
        run(address, "topic create salaries")
        for user in ("reports", "migrated"):
            run(address, f"user add {user}")
        run(address, "acl add reports --operation write --topic salaries")
        run(address, "acl add reports --operation alter --cluster")
        run(address, "acl add reports --deny --operation all --topic secrets")
        run(address, "acl add migrated --operation read --topic orders")
        assert "run this as another user" in run(address, "user delete reports", 1, "reports")
        assert "deleted user reports and 2 ACLs" in run(address, "user delete reports")
        run(address, "user delete migrated --keep-acls")
        assert run(address, "user add reports") == "added user reports\n"
        assert "ACLs that name it already:\nUser:migrated\tAllow\tRead" in run(address, "user add migrated")
        assert "ACLs" not in run(address, "user add migrated")
        assert "salaries" not in run(address, "topic list", user="reports")
        left = {(acl["principal"], acl["permission"]) for acl in json.loads(run(address, "acl list --json"))}
        assert left - {("Deleted:reports", "Deny")} == {("User:reports", "Deny"), ("User:migrated", "Allow")}
        assert (("Deleted:reports", "Deny") in left) == is_open


def test_last_user_stays_if_a_listener_would_open(tmp_path):
    with Secured(tmp_path, {"sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512"}) as served:
        address = f"127.0.0.1:{served.ports['SASL_PLAINTEXT']}"
        with served.admin() as admin:
            assert "would accept anonymous clients" in run(address, "user delete admin", 1)
            (listed,) = json.loads(run(address, "user list --json"))
            assert sorted(listed["iterations"]) == ["SCRAM-SHA-256", "SCRAM-SHA-512"]
            assert alter_users(admin, ("admin", 1)) == [["admin", 0]]
            alter_users(admin, upsertion("bob"))
            refused = [[user, ErrorCode.POLICY_VIOLATION] for user in ("admin", "bob")]
            assert alter_users(admin, ("admin", 2), ("bob", 1)) == refused
            assert alter_users(admin, ("admin", 2)) == [["admin", 0]]
        with served.connect("PLAINTEXT") as anonymous:
            assert not anonymous.is_served()
