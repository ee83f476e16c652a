"""`serve --from-env` follows the rules of Apache Kafka's image."""

import pytest
from click.testing import CliRunner

from tautolog.cli import environment
from tautolog.cli.main import tautolog
from tautolog.client.errors import InvalidInput
from tautolog.net.options import combine
from tautolog.net.security.settings import jaas_options


@pytest.fixture(autouse=True)
def folders(tmp_path, monkeypatch):
    monkeypatch.setattr(environment, "MOUNTED", tmp_path / "server.properties")
    monkeypatch.setattr(environment, "SECRETS", tmp_path)


def read(config=None, warn=pytest.fail, **variables):
    return environment.read_environment({"PATH": "/bin"} | variables, config, warn)


def test_without_configs_it_is_one_node_for_localhost():
    options = combine(read(CLUSTER_ID="mine"), None, None, None)
    assert (options.cluster_id, options.host, options.advertise) == ("mine", "", ("localhost", 9092))
    assert (options.voters, str(options.data)) == (((1, "localhost", 9093),), "/var/lib/kafka/data")


def test_one_config_replaces_the_default_node():
    settings = read(KAFKA_NUM_PARTITIONS="3")
    assert (settings["num.partitions"], "node.id" in settings) == ("3", False)


def test_variables_override_the_mounted_file_and_config_replaces_it(tmp_path):
    environment.MOUNTED.write_text("num.partitions=2\nbroker.rack=a\n", "utf-8")
    assert read(KAFKA_NUM_PARTITIONS="3").items() >= {"num.partitions": "3", "broker.rack": "a"}.items()
    (tmp_path / "other.properties").write_text("num.partitions=4\n", "utf-8")
    settings = read(tmp_path / "other.properties")
    assert (settings["num.partitions"], "broker.rack" in settings) == ("4", False)


def test_listeners_come_from_the_advertised_ones():
    settings = read(KAFKA_ADVERTISED_LISTENERS="A://kafka:1,B://[::1]:2")
    assert settings["listeners"] == "A://0.0.0.0:1,B://0.0.0.0:2"
    assert "advertised.listeners" not in read(KAFKA_ADVERTISED_LISTENERS="", KAFKA_NODE_ID="1")


def test_broker_of_a_compose_file_with_separate_controllers_is_called_at_its_inner_name():
    settings = read(
        KAFKA_NODE_ID="4",
        KAFKA_PROCESS_ROLES="broker",
        KAFKA_CONTROLLER_QUORUM_VOTERS="1@controller:9093",
        KAFKA_LISTENERS="OUTER://:9092,INNER://:19092",
        KAFKA_ADVERTISED_LISTENERS="OUTER://localhost:29092,INNER://kafka-1:19092",
        KAFKA_INTER_BROKER_LISTENER_NAME="INNER",
    )
    options = combine(settings, None, None, None)
    assert (options.node_listen, options.node_advertise) == (("", 0), ("kafka-1", 0))


def test_variables_that_are_no_configs_are_named_without_their_values():
    said = []
    settings = read(warn=said.append, KAFKA_HEAP_OPTS="-Xmx1G", KAFKA_PORT="tcp://a:1", KAFKA_FSYNC="always")
    assert said == ["these variables have no effect in Tautolog: KAFKA_HEAP_OPTS, KAFKA_PORT"]
    assert settings["fsync"] == "always"


def test_secrets_are_files_in_their_folder(tmp_path):
    (tmp_path / "password").write_text("secret\n", "utf-8")
    settings = read(KAFKA_SSL_KEYSTORE_FILENAME="key.pem", KAFKA_SSL_KEY_CREDENTIALS="password")
    assert (settings["ssl.keystore.location"], settings["ssl.key.password"]) == (str(tmp_path / "key.pem"), "secret")
    with pytest.raises(InvalidInput, match=r"KAFKA_SSL_KEY_CREDENTIALS: .*other cannot be read"):
        read(KAFKA_SSL_KEY_CREDENTIALS="other")


JAAS = """
// the users
KafkaServer {
    org.apache.kafka.common.security.plain.PlainLoginModule required /* for all; { listeners */
    user_ann="a};//b";
    org.apache.kafka.common.security.scram.ScramLoginModule required;
};
controller.KafkaServer { a.PlainLoginModule required username="node" password="x" user_node="x"; };
Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="zoo"; };
"""


def with_jaas(tmp_path, text, **variables):
    if text is not None:
        (tmp_path / "jaas.conf").write_text(text, "utf-8")
    listeners = {
        "KAFKA_LISTENERS": "OUTER://:1,PLAINTEXT://:2,CONTROLLER://:3",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "OUTER:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
    }
    settings = read(KAFKA_OPTS=f"-Djava.security.auth.login.config={tmp_path}/jaas.conf", **listeners | variables)
    return {
        name.removeprefix("listener.name.").removesuffix(".sasl.jaas.config"): jaas_options({"sasl.jaas.config": text})
        for name, text in settings.items()
        if name.endswith("jaas.config")
    }


def test_listeners_get_their_logins_from_a_jaas_file_unless_a_variable_has_them(tmp_path):
    assert with_jaas(tmp_path, JAAS) == {
        "outer.plain": {"user_ann": "a};//b"},
        "outer.scram-sha-256": {},
        "outer.scram-sha-512": {},
        "controller.plain": {"username": "node", "password": "x", "user_node": "x"},
    }
    entry = 'a.PlainLoginModule required\n  user_bob="y";'
    found = with_jaas(tmp_path, JAAS, KAFKA_LISTENER_NAME_OUTER_PLAIN_SASL_JAAS_CONFIG=entry)
    assert found["outer.plain"] == {"user_bob": "y"}


def test_jaas_file_has_no_effect_without_sasl():
    said = []
    read(warn=said.append, KAFKA_OPTS="-Djava.security.auth.login.config=/missing", KAFKA_NODE_ID="1")
    assert said == ["these variables have no effect in Tautolog: KAFKA_OPTS"]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (None, "No such file"),
        ("KafkaClient { a.PlainLoginModule required; };", "no login module in a section KafkaServer"),
        ("KafkaServer { a.Krb5LoginModule required; };", "has only the login modules"),
        ("KafkaServer { a.PlainLoginModule required; a.PlainLoginModule required; };", "two entries"),
        ('KafkaServer {\n a.PlainLoginModule required user_a="s3cret"\n};', "line 3: write"),
        ('KafkaServer { a.PlainLoginModule user_a="s3cret"; };', "line 1: write"),
        ('KafkaServer { a.PlainLoginModule required user_a="s3cret";', "ends in the middle"),
    ],
)
def test_wrong_jaas_file_is_refused_without_its_passwords(tmp_path, text, message):
    with pytest.raises(InvalidInput, match=message) as refusal:
        with_jaas(tmp_path, text)
    assert "s3cret" not in str(refusal.value)


@pytest.mark.parametrize(
    ("options", "complaint"), [(["--brokers", "3"], "leave out --brokers"), ([], "num.partitions")]
)
def test_wrong_use_is_refused(options, complaint):
    result = CliRunner().invoke(tautolog, ["serve", "--from-env", *options], env={"KAFKA_NUM_PARTITIONS": "many"})
    assert (result.exit_code != 0, complaint in result.output) == (True, True), result.output
