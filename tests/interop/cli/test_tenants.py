"""Two tenants of one real broker see nothing of each other, and their quotas work."""

import json
import re
from contextlib import closing, contextmanager

import pytest
from kafka import KafkaProducer

from support.command import command
from support.forking import Served
from support.served import TIMEOUT_S
from tautolog.core.configs.definitions import STANDARD_AUTHORIZER

pytestmark = pytest.mark.xdist_group("tenants")

PASSWORD = "a-long-password"


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    settings = {
        "authorizer.class.name": STANDARD_AUTHORIZER,
        "super.users": "User:admin",
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "first.user.name": "admin",
        "first.user.password": PASSWORD,
        "group.initial.rebalance.delay.ms": 0,
        "offsets.topic.num.partitions": 1,
        "transaction.state.log.num.partitions": 1,
    }
    with Served(tmp_path_factory.mktemp("tenants"), settings) as broker:
        for name in ("shop", "bank"):
            run(broker, "admin", f"tenant add {name}")
            run(broker, name, f"produce {name}.orders")
            run(broker, name, f"consume {name}.orders --group {name}.readers --max 1")
        yield broker


def run(served, user, line, code=0):
    login = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-256", f"sasl.username={user}"]
    options = [part for one in (*login, f"sasl.password={PASSWORD}") for part in ("-X", one)]
    result = command(*line.split(), *options, "--bootstrap", served.bootstrap, stdin=PASSWORD.encode())
    assert result[0] == code, (line, result)
    return result[1]


@contextmanager
def open_transaction(served):
    producer = KafkaProducer(
        bootstrap_servers=served.bootstrap,
        security_protocol="SASL_PLAINTEXT",
        sasl_mechanism="SCRAM-SHA-256",
        sasl_plain_username="bank",
        sasl_plain_password=PASSWORD,
        transactional_id="bank.payer",
    )
    with closing(producer):
        producer.init_transactions()
        producer.begin_transaction()
        yield producer.send("bank.orders", b"secret").get(TIMEOUT_S).offset
        run(served, "bank", "transaction abort bank.payer")


def test_lists_have_only_the_own_names(served):
    with open_transaction(served):
        for line in ("topic list --internal", "group list", "transaction list --all", "cluster --partitions"):
            assert "bank." in run(served, "bank", line)
            assert "bank" not in run(served, "shop", line)
        assert "AUTHORIZATION_FAILED" in run(served, "shop", "transaction abort bank.payer", 1)


@pytest.mark.parametrize(
    "line",
    [
        "consume bank.{}",
        "topic describe bank.{}",
        "topic create bank.{}",
        "topic delete bank.{}",
        "group delete bank.{}",
    ],
)
def test_foreign_name_gives_the_same_refusal_whether_it_exists_or_not(served, line):
    real = "readers" if line.startswith("group") else "orders"
    refusal = run(served, "shop", line.format(real), 1)
    assert refusal.replace(real, "none") == run(served, "shop", line.format("none"), 1)


@pytest.mark.parametrize(
    "line", ["tenant list", "user list", "quota list", "quota delete --user shop", "cluster config", "cluster balance"]
)
def test_tenant_cannot_read_or_change_the_cluster(served, line):
    assert "CLUSTER_AUTHORIZATION_FAILED" in run(served, "shop", line, 1)


def test_operator_who_does_not_see_everything_is_refused(served):
    def acl(line):
        run(served, "admin", f"acl add ops {line}")

    run(served, "admin", "user add ops")
    acl("--cluster --operation All")
    assert "authorized to describe all topics" in run(served, "ops", "cluster health", 2)
    for line in ("cluster drain 1", "cluster drain 1 --dry-run", "cluster remove 1"):
        assert "authorized to describe all topics" in run(served, "ops", line, 1)
    acl("--topic * --operation All")
    run(served, "ops", "cluster health")
    assert "has no broker and no voter" in run(served, "ops", "cluster remove 7 --dry-run", 1)
    with open_transaction(served) as offset:
        abort = f"transaction abort --topic bank.orders --partition 0 --offset {offset}"
        assert "authorized to describe all transactional ids" in run(served, "ops", abort, 1)
        acl("--transactional-id * --operation Describe")
        assert "not hanging" in run(served, "ops", abort, 1)
        acl("--transactional-id bank.payer --operation Describe --deny")
        assert "authorized to describe the transactional id bank.payer" in run(served, "ops", abort, 1)
    acl("--topic bank. --prefix --operation Describe --deny")
    assert "authorized to describe the topics that begin with bank." in run(
        served, "ops", "cluster remove 7 --dry-run", 1
    )


def test_health_is_unknown_without_the_permission(served):
    assert re.match(r"unknown: voters .* \[not-checked\]\n", run(served, "shop", "cluster health", 2))


@pytest.mark.parametrize(
    ("arguments", "code", "text"),
    [
        ("eu --prefix shop.eu.", 1, "overlaps with shop. of tenant shop"),
        ("eu --prefix sh", 1, "overlaps"),
        ("eu --prefix shop_", 1, "overlaps"),
        ("eu --prefix __", 64, "valid topic prefix"),
        ("eu --prefix=", 64, "valid topic prefix"),
        ("* --prefix all.", 64, "valid tenant name"),
        ("eu --quota speed=1", 64, "speed"),
        ("shop --prefix store.", 1, "has the prefix shop."),
    ],
)
def test_tenant_that_would_not_be_separate_is_refused(served, arguments, code, text):
    assert text in run(served, "admin", f"tenant add {arguments}", code)
    assert [line.split("\t")[0] for line in run(served, "admin", "tenant list").splitlines()] == ["bank", "shop"]


def test_password_of_another_user_is_not_replaced(served):
    run(served, "admin", "user add anna")
    assert "not a tenant" in run(served, "admin", "tenant add anna", 1)


def test_quota_limits_new_partitions_and_deletion_ends_the_login(served):
    run(served, "admin", "tenant add lab --quota producer_byte_rate=1MB")
    changed = json.loads(
        run(served, "admin", "tenant add lab --no-password --quota controller_mutation_rate=0.001 --json")
    )
    assert changed["quotas"]["producer_byte_rate"] == 1 << 20
    run(served, "lab", "topic create lab.first")
    assert "THROTTLING_QUOTA_EXCEEDED" in run(served, "lab", "topic create lab.second", 1)
    assert "tautolog topic delete lab.first" in run(served, "admin", "tenant delete lab")
    assert "cannot connect" in run(served, "lab", "cluster", 1)
    assert "lab" not in "".join(run(served, "admin", f"{kind} list") for kind in ("acl", "quota", "user"))
    assert "does not exist" in run(served, "admin", "tenant delete lab", 1)


def test_broker_that_allows_everyone_gets_no_tenant(serve):
    broker = serve({"authorizer.class.name": STANDARD_AUTHORIZER, "allow.everyone.if.no.acl.found": "true"})
    code, text = command("tenant", "add", "shop", "--no-password", "--bootstrap", broker.bootstrap)
    assert (code, "allow.everyone.if.no.acl.found=true" in text) == (1, True)
