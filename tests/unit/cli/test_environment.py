"""`serve --from-env` follows the rules of Apache Kafka's image and of Bitnami's."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from tautolog.cli.errors import Usage
from tautolog.cli.main import tautolog
from tautolog.cli.server import bitnami, environment, spellings, topics
from tautolog.client.errors import InvalidInput
from tautolog.net.disk.directory import Refused
from tautolog.net.options import combine
from tautolog.net.run import check_security
from tautolog.net.security.settings import jaas_options


@pytest.fixture(autouse=True)
def folders(tmp_path, monkeypatch):
    monkeypatch.setattr(environment, "MOUNTED", tmp_path / "server.properties")
    monkeypatch.setattr(environment, "SECRETS", tmp_path)
    monkeypatch.setattr(bitnami, "VOLUME", tmp_path / "bitnami")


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
        ("KafkaServer { a.Krb5LoginModule required; };", "only the login modules"),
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


BITNAMI = {
    "KAFKA_CFG_NODE_ID": "1",
    "KAFKA_CFG_PROCESS_ROLES": "controller,broker",
    "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS": "1@127.0.0.1:1,2@127.0.0.1:2,3@127.0.0.1:3",
    "KAFKA_CFG_LISTENERS": "CLIENT://127.0.0.1:0,CONTROLLER://127.0.0.1:1",
    "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
    "KAFKA_CFG_SASL_ENABLED_MECHANISMS": "PLAIN",
    "KAFKA_KRAFT_CLUSTER_ID": "mine",
    "KAFKA_CLIENT_USERS": "ann,bob",
    "KAFKA_CLIENT_PASSWORDS": 's3cret,a"b\\c',
    "KAFKA_CONTROLLER_PASSWORD": "s3cret-of-nodes",
}


def logins(settings, listener):
    return jaas_options({"sasl.jaas.config": settings[f"listener.name.{listener}.plain.sasl.jaas.config"]})


def test_variables_of_bitnami_give_the_cluster_and_the_logins():
    settings = read(**BITNAMI)
    options = combine(settings, None, None, None)
    assert (options.cluster_id, options.node_id, len(options.voters)) == ("mine", 1, 3)
    assert logins(settings, "client") == {"user_ann": "s3cret", "user_bob": 'a"b\\c'}
    assert logins(settings, "controller")["user_controller_user"] == "s3cret-of-nodes"
    security = check_security(dict(options.settings), ["CLIENT"], "CONTROLLER", replicates=True)
    assert [policy.needs_login for policy in security.policies.values()] == [True, True]


def test_one_user_of_bitnami_also_has_scram_and_its_password_may_be_in_a_file(tmp_path):
    (tmp_path / "password").write_text("s3cret\n", "utf-8")
    variables = {name: text for name, text in BITNAMI.items() if "MECHANISMS" not in name and "CLIENT" not in name}
    settings = read(**variables, KAFKA_CLIENT_PASSWORDS_FILE=str(tmp_path / "password"))
    assert (settings["first.user.name"], settings["first.user.password"]) == ("user", "s3cret")
    assert logins(settings, "client") == {"user_user": "s3cret"}


@pytest.mark.parametrize("volume", ["", "kafka", "kafka/data"])
def test_defaults_of_bitnami_keep_the_data_in_its_volume(volume, monkeypatch):
    variables = {"KAFKA_CFG_PROCESS_ROLES": "broker,controller", "KAFKA_INITIAL_CONTROLLERS": "0@a:1:x-y,1@b:1:z"}
    (bitnami.VOLUME / "kafka" / "data").mkdir(parents=True)  # as in the image
    assert read(**variables)["log.dir"] == "/var/lib/kafka/data"
    monkeypatch.setattr("os.path.ismount", lambda path: path == bitnami.VOLUME / volume)
    assert read(KAFKA_BROKER_ID="1")["log.dir"] == str(bitnami.VOLUME / "kafka" / "data")
    settings = read(**variables, KAFKA_CFG_ADVERTISED_LISTENERS="PLAINTEXT://a:9092")
    assert settings["log.dir"] == str(bitnami.VOLUME / "kafka" / "data")
    assert settings["listeners"] == "PLAINTEXT://:9092,CONTROLLER://:9093"
    assert settings["controller.quorum.bootstrap.servers"] == "a:1,b:1"


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"KAFKA_CLIENT_PASSWORDS": "s3cret"}, "one password for each user in KAFKA_CLIENT_USERS"),
        ({"KAFKA_CFG_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-512"}, "only one SCRAM user"),
        (
            {"KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CLIENT:PLAINTEXT"},
            "KAFKA_CLIENT_PASSWORDS requires authentication",
        ),
        (
            {"KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CLIENT:SASL_SSL"},
            "KAFKA_CONTROLLER_PASSWORD requires authentication",
        ),
        ({"KAFKA_NODE_ID": "2"}, "KAFKA_NODE_ID and KAFKA_CFG_NODE_ID give node.id different values"),
        ({"KAFKA_LISTENER_NAME_CLIENT_PLAIN_SASL_JAAS_CONFIG": "a required;"}, "both define"),
        ({"KAFKA_CFG_AUTHORISER_CLASS_NAME": "a", "KAFKA_SUPER_USER": "s3cret"}, "USER, KAFKA_CFG_AUTHORISER_"),
        ({"KAFKA_CONTROLLER_QUORUM_VOTER": "1@a:1"}, "cannot apply .* KAFKA_CONTROLLER_QUORUM_VOTER;"),
        ({"KAFKA_BROKER_ID_COMMAND": "hostname"}, "cannot apply"),
    ],
)
def test_variable_for_logins_permissions_or_the_cluster_is_never_dropped(changes, message):
    with pytest.raises(InvalidInput, match=message) as refusal:
        read(**BITNAMI | changes)
    assert "s3cret" not in str(refusal.value)


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"KAFKA_RETENTION_MS": "-1"}, "KAFKA_RETENTION_MS .the default for topics is KAFKA_LOG_RETENTION_MS"),
        ({"KAFKA_CLEANUP_POLICY": "compact"}, "is KAFKA_LOG_CLEANUP_POLICY"),
        ({"KAFKA_MESSAGE_TIMESTAMP_TYPE": "LogAppendTime"}, "is KAFKA_LOG_MESSAGE_TIMESTAMP_TYPE"),
        ({"KAFKA_REMOTE_STORAGE_ENABLE": "true"}, "meant to keep: KAFKA_REMOTE_STORAGE_ENABLE;"),
        ({"KAFKA_LOG_RETENTION_DAYS": "365"}, "meant to keep: KAFKA_LOG_RETENTION_DAYS;"),
        ({"KAFKA_CFG_LOG_RETENSION_HOURS": "-1"}, "meant to keep: KAFKA_CFG_LOG_RETENSION_HOURS;"),
        ({"KAFKA_LOG_RENTENTION_HOURS": "-1"}, "meant to keep: KAFKA_LOG_RENTENTION_HOURS;"),
        ({"KAFKA_CFG_LOG_RETETION_MS": "-1"}, "meant to keep: KAFKA_CFG_LOG_RETETION_MS;"),
        ({"KAFKA_LOG-RETENTION-MS": "-1"}, "meant to keep: KAFKA_LOG-RETENTION-MS;"),
        ({"KAFKA_LOGRETENTION_MS": "-1"}, "meant to keep: KAFKA_LOGRETENTION_MS;"),
        ({"KAFKA_LOG_CLAENUP_POLICY": "delete"}, "meant to keep: KAFKA_LOG_CLAENUP_POLICY;"),
        ({"KAFKA_LOG_POLICY": "compact"}, "meant to keep: KAFKA_LOG_POLICY;"),
        ({"KAFKA_OPTS": "-Xmx1G -Dlog.retention.hours=-1"}, "meant to keep: KAFKA_OPTS;"),
        ({"KAFKA_CREATE_TOPIC": "users:1:1:compact"}, "meant to keep: KAFKA_CREATE_TOPIC;"),
        ({"KAFKA_TOPICS": "users:1:1:retention.ms=-1"}, "meant to keep: KAFKA_TOPICS;"),
        ({"KAFKA_LOG_RETENTION_MS": "5", "KAFKA_CFG_LOG_RETENTION_MS": "-1"}, "log.retention.ms different values"),
    ],
)
def test_variable_for_retention_or_cleanup_is_never_dropped(variables, message):
    with pytest.raises(InvalidInput, match=message):
        read(**variables)


def test_retention_in_the_java_options_is_not_dropped_beside_a_jaas_file(tmp_path):
    (tmp_path / "jaas.conf").write_text(JAAS, "utf-8")
    options = f"-Djava.security.auth.login.config={tmp_path}/jaas.conf -Dlog.retention.hours=-1"
    with pytest.raises(InvalidInput, match="meant to keep: the other options in KAFKA_OPTS;"):
        read(KAFKA_OPTS=options, KAFKA_LISTENERS="SASL_PLAINTEXT://:1")


def test_variables_of_kubernetes_and_of_other_programs_are_only_named():
    names = "CONTROLLER_SERVICE_HOST", "TLS_PORT", "CONTROLLER_PORT_9093_TCP_ADDR", "ZOOKEEPER_PASSWORD", "JMX_SSL"
    names += "PORT", "CLEANUP_PORT", "RETENTION_SERVICE_HOST", "CONFLUENT_MONITORING_TOPIC_RETENTION_MS", "SEGMENT_MS"
    names += (
        "EXTENSION_DIR",
        "REPLICATION",
        "CONNECTION_TIMEOUT",
        "CLEAN_START",
        "COMPAT_MODE",
        "RETRIES",
        "COMPRESSION",
    )
    said = []
    variables = {f"KAFKA_{name}": "a" for name in names} | {"KAFKA_JAAS_ENABLED": "false", "KAFKA_RETENTION_MS": ""}
    read(warn=said.append, **variables)
    assert said == [f"these variables have no effect in Tautolog: {', '.join(sorted(variables))}"]


@pytest.mark.parametrize("prefix", ["KAFKA_", "KAFKA_CFG_"])
@pytest.mark.parametrize("sign", ["BROKER_ID=2", "OFFSETS_TOPIC_REPLICATION_FACTOR=3", "MIN_INSYNC_REPLICAS=2"])
def test_one_of_several_brokers_with_zookeeper_is_refused(prefix, sign):
    single = {f"{prefix}ZOOKEEPER_CONNECT": "zk:2181", f"{prefix}BROKER_ID": "1"}
    assert read(warn=[].append, **single)["broker.id"] == "1"
    name, _, text = sign.partition("=")
    with pytest.raises(InvalidInput, match=f"several brokers.*{prefix}CONTROLLER_QUORUM_VOTERS"):
        read(**single | {prefix + name: text})


def test_refusal_names_the_variable_with_each_listener_that_has_no_login():
    settings = read(
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP="INTERNAL:PLAINTEXT,EXTERNAL:SASL_PLAINTEXT",
        KAFKA_SASL_ENABLED_MECHANISMS="PLAIN",
    )
    del settings["cluster.id"]
    with pytest.raises(Refused) as refusal:
        check_security(settings, ["INTERNAL", "EXTERNAL"], "CONTROLLER", replicates=False)
    assert "KAFKA_ALLOW_ANONYMOUS_LISTENERS=CONTROLLER,INTERNAL" in environment.with_variables(str(refusal.value), {})


def test_node_in_the_folder_of_bitnami_is_found_without_a_mount():
    data = bitnami.VOLUME / "kafka" / "data"
    data.mkdir(parents=True)
    (data / "meta.properties").touch()
    assert read(KAFKA_CFG_NODE_ID="1")["log.dir"] == str(data)


def test_quotes_that_compose_keeps_are_removed_except_from_passwords_and_ids():
    settings = read(
        KAFKA_LOG_DIRS='"/data"', KAFKA_ADVERTISED_HOST_NAME="'a'", KAFKA_SSL_KEY_PASSWORD='"b"', CLUSTER_ID='"c"'
    )
    names = "log.dirs", "advertised.listeners", "ssl.key.password", "cluster.id"
    assert [settings[name] for name in names] == ["/data", "PLAINTEXT://a:9092", '"b"', '"c"']


@pytest.mark.parametrize("host", ["${HOST}", "_{HOSTNAME_COMMAND}", "<your ip>", "9092", "a,b"])
def test_placeholder_is_not_advertised_as_a_host(host):
    with pytest.raises(Refused, match="is not a host name"):
        combine({}, None, None, f"{host}:9092")


def test_super_users_with_a_comma_get_a_warning():
    warnings = []
    for text in ("User:a, User:b", "User:CN=a, O=b; User:c"):
        spellings.config("super.users", text, warnings.append)
    assert ["User:a, User:b" in warning for warning in warnings] == [True]


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("a: 3: 1, b : 2", ["a:3:1", "b:2"]),
        ("a:1:cleanup.policy=compact, delete:retention.ms=6", ["a:1:compact,delete:retention.ms=6"]),
        ("a:1:1:compact, delete:3:1", ["a:1:1:compact", "delete:3:1"]),
        ("a:1:1: compact", ["a:1:1:compact"]),
        ("a:1:1: b:1:1\nc", ["a:1:1", "b:1:1", "c"]),
        ("a:1:1:retention.ms=7 days b", ["a:1:1:retention.ms=7d", "b"]),
        ("a:1:1:retention.ms=7 b:1:1", ["a:1:1:retention.ms=7", "b:1:1"]),
        ("a:1:1:retention.bytes=1 GB:compact", ["a:1:1:retention.bytes=1GB:compact"]),
    ],
)
def test_spaces_in_the_variable_for_topics(typed, meant):
    assert topics.read(topics.of_variables({topics.VARIABLE: typed})) == topics.read(meant)


@pytest.mark.parametrize("typed", ["a:1:1 retention.ms=5", "a:1:1,retention.ms=5", "a:1:1:compact:delete"])
def test_mistyped_topic_does_not_become_other_topics(typed):
    with pytest.raises(Usage):
        topics.read(topics.of_variables({topics.VARIABLE: typed}))


def client_logins(names, passwords, warn=pytest.fail):
    settings = read(
        warn=warn,
        KAFKA_CFG_LISTENERS="SASL_PLAINTEXT://:9092",
        KAFKA_CFG_SASL_ENABLED_MECHANISMS="PLAIN",
        KAFKA_CLIENT_USERS=names,
        KAFKA_CLIENT_PASSWORDS=passwords,
    )
    return settings["listener.name.sasl_plaintext.plain.sasl.jaas.config"].partition(" required ")[2]


@pytest.mark.parametrize("form", ["{}, {}", "{} , {}", "{};\n{}\n", "{},{},"])
def test_spaces_around_a_listed_password_are_not_part_of_it(form):
    assert client_logins(form.format("a", "b"), form.format("x y", "z")) == 'user_a="x y" user_b="z";'


def test_listed_password_that_keeps_its_quotes_is_reported_but_not_shown():
    warnings = []
    assert client_logins('"a"', '"hunter2"', warnings.append) == r'user_a="\"hunter2\"";'
    (warning,) = warnings
    assert "KAFKA_CLIENT_PASSWORDS" in warning
    assert "hunter2" not in warning


@pytest.mark.parametrize(("text", "names"), [('"a:1:1,b:1:1"\n', ["a", "b"]), ("a:1:1,2024", ["a", "2024"])])
def test_typed_list_loses_no_topic(text, names):
    assert [topic.name for topic in topics.read(topics.of_variables({topics.VARIABLE: text}))] == names


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("a:3:1,a:retention.ms=5", "replaces a:3:1"),
        ("a,2024", "named 2024"),
        ("a 2024", "named 2024"),
        ("a:1:1 delete", "named delete"),
        ("a:3,1", "named 1"),
        ("a:1:1 --if-not-exists", "named --if-not-exists"),
        ("- a:1:1\n- b:1:1", "named -"),
    ],
)
def test_typed_list_with_a_surprising_result_is_reported(text, said):
    (warning,) = topics.surprises(topics.of_variables({topics.VARIABLE: text}))
    assert said in warning


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("a:1:1 compact", "write a:1:1:compact"),
        ("a:1:1,compact,b", "write a:1:1:compact"),
        ("a,compact", "write a:compact"),
        ("a:1:1:compact,b,a:1:1", "a is given twice, and a:1:1 would drop its cleanup.policy"),
        ("a:retention.ms=-1,a:3:compact", "would drop its retention.ms"),
        ("a:1:1:compact,a:1:1:delete", "would drop its cleanup.policy=compact"),
        ("a:retention.ms=-1,a:retention.ms=1000", "would drop its retention.ms=-1"),
    ],
)
def test_typed_list_that_would_drop_a_retention_or_a_policy_is_refused(text, said):
    with pytest.raises(Usage, match=said):
        topics.read_variable(topics.of_variables({topics.VARIABLE: text}))


@pytest.mark.parametrize("text", ["compact,a", "a:1:1,compact:1", "a:compact,a:3:compact", "a:segment.ms=5,a"])
def test_typed_list_that_keeps_each_retention_and_policy_is_read(text):
    texts = topics.of_variables({topics.VARIABLE: text})
    assert topics.read_variable(texts) == topics.read(texts)


def test_typed_super_user_that_matches_nobody_is_reported():
    warnings = []
    spellings.config("super.users", "User:alice;user:bob", warnings.append)
    assert len(warnings) == 1


@pytest.mark.parametrize("volume", ["/kafka", "/bitnami/kafka", "/tmp/kraft-combined-logs"])
def test_mounted_volume_that_gets_no_data_is_reported(monkeypatch, volume):
    monkeypatch.setattr("os.path.ismount", lambda path: str(path) == volume)
    (warning,) = environment.unused_volumes(Path("/var/lib/kafka/data"))
    assert f"KAFKA_LOG_DIRS={volume}/data" in warning
    assert environment.unused_volumes(Path(volume, "data")) == []
