"""Which certificates a listener takes, and what the node reports about them."""

from __future__ import annotations

from datetime import timedelta

import pytest

from support.broker.permissions import GuardedBroker, creating
from support.wire.node_certificates import Pair, node_settings, trust, write
from tautolog.client import health
from tautolog.client.errors import RefusedCertificate
from tautolog.core.configs.broker import BrokerConfig
from tautolog.net.security.policy import Security
from tautolog.net.security.self_test import SelfTest

CA = Pair("ca", age=100, left=3000)
OTHER_CA = Pair("other", age=100, left=3000)
REFUSED = {
    "clientAuth": lambda: Pair("node", CA, only_server=True, left=400),
    "super.users lacks 'User:CN=kafka1'": lambda: Pair("kafka1", CA, left=400),
    "not valid for 'localhost'": lambda: Pair("node", CA, host="elsewhere", left=400),
    "unable to get local issuer": lambda: Pair("node", OTHER_CA, left=400),
    "not yet valid": lambda: Pair("node", CA, age=-1, left=400),
}


class Node:
    def __init__(self, folder, pair, *trusted, chain=(), **settings):
        self.folder = folder
        pair.install(folder, *chain)
        trust(folder, *(trusted or [CA]))
        self.lines = []
        self.super_users = {"User:CN=node"}
        self.config = BrokerConfig(node_settings(folder) | settings)
        self.security = Security(self.config, ["SSL"], "CONTROLLER", self._say, replicates=True)
        self.security.attach(self.config, dict)
        self.security.self_test = SelfTest("localhost", self.super_users.__contains__)
        self.security.look()

    def _say(self, _level, text):
        self.lines.append(text)

    def look(self):
        self.security.look()
        return {problem.kind: problem.text for problem in self.security.problems()}

    def ends(self):
        return self.security.certificate_ends()


@pytest.mark.slow
@pytest.mark.parametrize("reason", REFUSED)
def test_listener_for_nodes_keeps_a_pair_that_works_until_a_good_one_comes(tmp_path, reason):
    old = Pair("node", CA)
    bad = REFUSED[reason]()
    good = Pair("node", CA, left=500)
    node = Node(tmp_path, old)
    assert node.look() == {}
    bad.install(tmp_path)
    ((kind, text),) = node.look().items()
    assert kind == "certificate-unusable"
    assert reason in text
    assert node.ends() == {"SSL": bad.end, "CONTROLLER": old.end}
    lines = len(node.lines)
    node.look()
    assert len(node.lines) == lines
    good.install(tmp_path)
    assert node.look() == {}
    assert node.ends() == {"SSL": good.end, "CONTROLLER": good.end}


@pytest.mark.slow
def test_refused_pair_is_tried_again_without_a_change_of_its_files(tmp_path):
    node = Node(tmp_path, Pair("node", CA))
    new = Pair("kafka1", CA, left=400)
    new.install(tmp_path)
    assert node.look()
    node.super_users.add("User:CN=kafka1")
    assert node.look() == {}
    assert node.ends()["CONTROLLER"] == new.end


def test_change_of_the_configs_to_a_refused_pair_is_rejected(tmp_path):
    node = Node(tmp_path, Pair("node", CA))
    bad = Pair("node", CA, only_server=True)
    name = "listener.name.controller.ssl.keystore.key"
    changed = BrokerConfig(node_settings(tmp_path) | {name: (bad.key + bad.certificate).decode()})
    assert "the other nodes would refuse" in node.config.try_security(changed, [name])


@pytest.mark.slow
def test_key_that_does_not_match_is_one_warning_until_its_certificate_comes(tmp_path):
    node = Node(tmp_path, Pair("node", CA))
    new = Pair("node", CA)
    write(tmp_path / "node.key", new.key)
    node.security.policies["SSL"].current()  # as the connection of `cluster health` does
    (problem,) = node.security.problems()
    assert problem.kind == "certificate-not-loaded"
    assert problem.text.endswith("(listeners SSL, CONTROLLER)")
    write(tmp_path / "node.crt", new.certificate)
    node.security.policies["SSL"].current()
    assert list(node.security.problems()) == []


@pytest.mark.slow
def test_truststore_without_the_own_ca_is_taken_and_reported(tmp_path):
    node = Node(tmp_path, Pair("node", CA))
    trust(tmp_path, OTHER_CA)
    assert "would refuse on a new connection" in node.look()["certificate-unusable"]
    (trusted,) = node.security.policies["CONTROLLER"].current().tls.get_ca_certs()
    assert "other" in str(trusted["subject"])
    Pair("node", OTHER_CA).install(tmp_path)
    assert node.look() == {}


@pytest.mark.slow
def test_new_truststore_is_taken_also_with_a_pair_that_only_the_old_one_trusts(tmp_path):
    old = Pair("node", CA)
    node = Node(tmp_path, old, CA, OTHER_CA)
    trust(tmp_path, CA)
    Pair("node", OTHER_CA, left=400).install(tmp_path)
    assert node.look().keys() == {"certificate-unusable"}
    assert len(node.security.policies["CONTROLLER"].current().tls.get_ca_certs()) == 1
    assert node.ends()["CONTROLLER"] == old.end


@pytest.mark.slow
def test_ca_is_replaced_without_a_finding(tmp_path):
    node = Node(tmp_path, Pair("node", CA))
    trust(tmp_path, CA, OTHER_CA)
    assert node.look() == {}
    Pair("node", OTHER_CA).install(tmp_path)
    assert node.look() == {}
    trust(tmp_path, OTHER_CA)
    assert node.look() == {}


def test_node_that_trusts_only_the_others_has_no_finding_and_takes_each_pair(tmp_path):
    node = Node(tmp_path, Pair("node"), Pair("second"))
    assert node.look() == {}
    new = Pair("node", left=400)
    new.install(tmp_path)
    assert node.look() == {}
    assert node.ends()["CONTROLLER"] == new.end


def test_node_that_has_started_without_client_authentication_says_so(tmp_path):
    node = Node(tmp_path, Pair("node", CA, only_server=True))
    assert "clientAuth" in node.look()["certificate-unusable"]


def test_truststore_that_no_listener_needs_is_no_finding(tmp_path):
    Pair("node", CA).install(tmp_path)
    security = Security(BrokerConfig(node_settings(tmp_path)), ["SSL"], None, print)
    Pair("node", CA).install(tmp_path)
    security.look()
    assert list(security.problems()) == []


@pytest.mark.parametrize(
    ("age", "left", "kinds"),
    [
        (350, 15, []),
        (352, 13, ["certificate-expires"]),
        (4.9, 1.1, []),
        (5.1, 0.9, ["certificate-expires"]),
        (365, -1, ["certificate-expired"]),
        (1, 40_000, []),  # a date after 2049 has another format
    ],
)
def test_warning_begins_in_the_last_sixth_and_at_most_two_weeks_early(tmp_path, age, left, kinds):
    pair = Pair("node", CA, age=age, left=left)
    node = Node(tmp_path, pair)
    assert list(node.look()) == kinds
    assert abs(node.ends()["SSL"] - min(pair.end, CA.end)) < timedelta(seconds=1)
    assert sum("renew the certificate" in line for line in node.lines) == len(kinds)


@pytest.mark.slow
def test_only_the_cas_above_the_own_certificate_count(tmp_path):
    expired = Pair("former", age=100, left=-1)
    assert Node(tmp_path, Pair("node", CA), expired, CA).look() == {}
    root = Pair("root", age=1000, left=3)
    middle = Pair("middle", root, is_ca=True)
    node = Node(tmp_path, Pair("node", middle), CA, root, chain=[middle])
    assert "whose CA expires" in node.look()["certificate-expires"]
    assert node.ends()["CONTROLLER"] == root.end


def test_node_is_authorized_by_super_users_or_by_an_acl():
    world = GuardedBroker(super_users="User:ANONYMOUS;User:CN=node")
    world.ask(creating("allow CN=new cluster_action cluster"), 3)
    names = ("node", "new", "other")
    assert [world.broker.may_act_as_node(f"User:CN={name}") for name in names] == [True, True, False]


def test_advice_after_an_expiry_is_to_renew_and_not_to_recover():
    expired = health.HealthProblem(health.Severity.ERROR, "certificate-expired", "", "")
    for problem in (health.unreachable(RefusedCertificate("expired")), health._no_controller([expired])):
        assert "renew" in problem.advice
        assert "recover" not in problem.advice


@pytest.mark.parametrize("key_ids", [True, False])
def test_new_ca_with_the_old_name_does_not_end_the_warning(tmp_path, key_ids):
    old_ca = Pair("ca", age=300, left=3, key_ids=key_ids)
    new_ca = Pair("ca", left=3000, key_ids=key_ids)
    pair = Pair("node", old_ca, key_ids=key_ids)
    node = Node(tmp_path, pair, old_ca, new_ca)
    assert (list(node.look()), node.ends()["SSL"]) == (["certificate-expires"], old_ca.end)
    trust(tmp_path, old_ca, new_ca, Pair("ca", left=2000, key_ids=key_ids, renews=old_ca))
    assert (node.look(), node.ends()["SSL"]) == ({}, pair.end)


def test_old_ca_with_the_same_name_does_not_count_for_a_certificate_of_the_new_one(tmp_path):
    new_ca = Pair("ca", left=3000, key_ids=True)
    node = Node(tmp_path, Pair("node", new_ca, key_ids=True), Pair("ca", age=300, left=3, key_ids=True), new_ca)
    assert node.look() == {}
