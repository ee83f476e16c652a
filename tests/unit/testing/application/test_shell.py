"""The lines of a test reach its own broker and the real dependencies, whatever the user's shell names."""

from tautolog.testing.application.shell import Shell, other_clusters

OWN, REAL = "127.0.0.1:1", "kafka.example.com:9092"


def printed(shell, words):
    return shell.run(f"echo {words}", "the line", 60)[0].decode().split()


def test_no_variable_leads_to_the_cluster_of_the_shell(monkeypatch):
    for name in ("KAFKA_BOOTSTRAP_SERVERS", "TAUTOLOG_BOOTSTRAP", "COPY"):
        monkeypatch.setenv(name, REAL)
    monkeypatch.setenv("BROKERS", "other.example.com:9092")
    shell = Shell(OWN, {"BROKERS": "{bootstrap}"}, {})
    assert printed(shell, "$KAFKA_BOOTSTRAP_SERVERS $TAUTOLOG_BOOTSTRAP $COPY $BROKERS {bootstrap}") == [OWN] * 5


def test_line_gets_the_real_dependencies(monkeypatch):
    monkeypatch.setenv("DB_HOST", "production.example.com")
    monkeypatch.setenv("db", "variable")
    shell = Shell(OWN, {"URL": "sql://{db}/shop"}, {"db": ("127.0.0.1", 2)})
    assert printed(shell, "$DB_HOST:$DB_PORT $DB_ADDRESS {db}") == ["127.0.0.1:2"] * 3
    assert printed(shell, "$URL ${db} {other}") == ["sql://127.0.0.1:2/shop", "variable", "{other}"]


def test_line_gets_the_registry_of_the_test(monkeypatch):
    monkeypatch.setenv("TAUTOLOG_SCHEMA_REGISTRY", "http://production.example.com")
    shell = Shell(OWN, {"SCHEMA_REGISTRY_URL": "http://own"}, {})
    assert printed(shell, "$SCHEMA_REGISTRY_URL $TAUTOLOG_SCHEMA_REGISTRY {schema_registry}") == ["http://own"] * 3


def test_variable_with_another_cluster_is_named_until_it_is_replaced(monkeypatch):
    monkeypatch.setenv("KAFKA_BOOTSTRAP_SERVERS", REAL)
    monkeypatch.setenv("KAFKA_BROKERS", "other.example.com:9092")
    assert (other_clusters({}), other_clusters({"KAFKA_BROKERS": "{bootstrap}"})) == (["KAFKA_BROKERS"], [])


def test_localhost_as_the_cluster_leaves_other_servers_alone(monkeypatch):
    for name in ("KAFKA_BOOTSTRAP_SERVERS", "PGHOST", "KAFKA_BROKERS", "BROKERS"):
        monkeypatch.setenv(name, "localhost")
    assert printed(Shell(OWN, {}, {}), "$PGHOST $KAFKA_BROKERS $BROKERS") == ["localhost", OWN, OWN]
