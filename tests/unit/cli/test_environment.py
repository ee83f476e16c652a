"""`serve --from-env` follows the rules of Apache Kafka's image."""

import pytest
from click.testing import CliRunner

from tautolog.cli import environment
from tautolog.cli.main import tautolog
from tautolog.client.errors import InvalidInput
from tautolog.net.options import combine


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


def test_logins_come_from_a_variable_and_not_from_a_jaas_file():
    java = {"KAFKA_OPTS": "-Djava.security.auth.login.config=/etc/kafka/jaas.conf"}
    with pytest.raises(InvalidInput, match="JAAS file"):
        read(**java)
    entry = 'a.PlainLoginModule required\n  username="admin"\n  password="x"\n  user_admin="x";'
    settings = read(warn=len, KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG=entry, **java)
    assert settings["listener.name.sasl_plaintext.plain.sasl.jaas.config"] == entry


@pytest.mark.parametrize(
    ("options", "complaint"), [(["--brokers", "3"], "leave out --brokers"), ([], "num.partitions")]
)
def test_wrong_use_is_refused(options, complaint):
    result = CliRunner().invoke(tautolog, ["serve", "--from-env", *options], env={"KAFKA_NUM_PARTITIONS": "many"})
    assert (result.exit_code != 0, complaint in result.output) == (True, True), result.output
