"""Values, config files and lines of data, as people write them."""

import gzip
import io
import time

import click
import pytest

from tautolog.cli import option_types
from tautolog.cli.main import tautolog
from tautolog.cli.remote import cluster_options
from tautolog.client import configs, lines, positions, records
from tautolog.client.cluster import Cluster
from tautolog.client.config_files import read_properties, read_settings
from tautolog.client.errors import InvalidInput
from tautolog.client.positions import Position
from tautolog.common import values

PROPERTIES = "# für uns\n\nnum.partitions 3  \nlog.dirs = /ä\n"


@pytest.mark.parametrize(
    ("name", "content"),
    [
        *[("a.properties", PROPERTIES.encode(encoding)) for encoding in ("utf-8-sig", "utf-16", "latin-1")],
        *[("a", PROPERTIES.replace("\n", end).encode()) for end in ("\r", "\r\n")],
        ("a", gzip.compress(PROPERTIES.encode())),
        ("a.ini", f"[default]\n{PROPERTIES}".encode()),
        ("A.TOML", 'num.partitions = 3\n[log]\ndirs = "/ä"'.encode("utf-8-sig")),
    ],
    ids=range(8),
)
def test_config_file_in_any_encoding(tmp_path, name, content):
    (tmp_path / name).write_bytes(content)
    assert read_settings(tmp_path / name) == {"num.partitions": "3", "log.dirs": "/ä"}


@pytest.mark.parametrize(
    ("name", "text", "cause"),
    [
        ("a", "a=1\nmy secret\n", "line 2: expected NAME=VALUE$"),
        ("a", '{"security.protocol": "SSL"}', "line 1: expected NAME=VALUE"),
        ("a", "[staging]\na=1", "line 1: expected NAME=VALUE"),
        ("a", "a=1\nb=C:\\users", "line 2: .u needs four"),
        ("a.toml", "a=" + "[" * 3000, "nested deeper"),
    ],
    ids=range(5),
)
def test_other_file_is_refused(tmp_path, name, text, cause):
    (tmp_path / name).write_text(text)
    with pytest.raises(InvalidInput, match=cause):
        read_settings(tmp_path / name)


@pytest.mark.parametrize(
    "line",
    [
        "producer.security.protocol=SSL",
        "securty.protocol=sasl_ssl",
        "spring.kafka.properties.sasl.mechanism=PLAIN",
        "ssl.ca.location=ca.pem",
        "ssl.crl.location=a.crl",
        "enable.ssl.certificate.verification=false",
    ],
)
def test_security_is_never_skipped(line):
    name, value = line.split("=")
    with pytest.raises(InvalidInput):
        configs.split({name: value})


def test_security_of_another_service_is_skipped():
    assert configs.split({"schema.registry.ssl.truststore.location": "a.jks", "ssl.ca.location": ""})[0] is None


@pytest.mark.slow
def test_name_of_a_listener_is_left_out_unless_it_asks_for_security():
    assert str(Cluster("PLAINTEXT://a:1,INTERNAL://b:2/", {})) == "a:1,b:2"
    assert str(Cluster("SSL://a:1", {"security.protocol": "ssl"})) == "a:1"
    with pytest.raises(InvalidInput, match="asks for SASL_SSL"):
        Cluster("SASL_SSL://a:1", {"security.protocol": "SSL"})


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("retention.ms", "1h 30min", "5400000"),
        ("retention.ms", "-1", "-1"),
        ("log.retention.minutes", "1d", "1440"),
        ("batch.size", "64k", "65536"),
        ("producer_byte_rate", "1.5MB", "1572864"),
        ("log.cleaner.io.max.bytes.per.second", "1KB", "1024"),
        ("client.id", "7d", "7d"),
    ],
)
def test_units_in_configs(name, text, expected):
    assert values.config(name, text) == expected


@pytest.mark.parametrize("line", ["retention.ms=1GB", "retention.ms=1M", "segment.bytes=7d", "log.roll.hours=90m"])
def test_wrong_unit_is_refused(line):
    with pytest.raises(ValueError, match=line):
        values.config(*line.split("="))


def test_home_folder_does_not_hide_stored_data(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", "/home/ann")
    (tmp_path / "~/old").mkdir(parents=True)
    assert [values.config("log.dirs", text) for text in ("~/new", "~/old")] == ["/home/ann/new", "~/old"]


def parameters(command):
    yield from ((command.name, parameter) for parameter in command.params)
    if isinstance(command, click.Group):
        for name in command.list_commands(None):
            yield from parameters(command.get_command(None, name))


def test_each_option_with_a_path_or_a_unit_reads_it():
    plain = [
        (command, one.name)
        for command, one in parameters(tautolog)
        if type(one.type).__module__ != option_types.__name__
        and (
            isinstance(one.type, click.Path | click.File)
            or one.metavar in {"FILE", "DIR", "OUT"}
            or one.name.endswith(("seconds", "_ms", "_mb", "_bytes", "timeout", "interval"))
        )
    ]
    assert plain == []
    assert option_types.Amount("seconds", 1).convert("5m", None, None) == 300
    assert option_types.Milliseconds(1).convert("2s", None, None) == 2000


@pytest.mark.parametrize("text", ["1767323045", "@1767323045", "20260102030405", "1767323045000000"])
def test_time_in_another_unit_is_not_guessed(text):
    with pytest.raises(InvalidInput, match="write 2026-01-02T03:04:05Z"):
        positions.resolve(None, positions.parse(text, "--to"), {"a": 0}, {"a": 3})


def test_large_offset_that_exists_is_an_offset():
    assert positions.resolve(None, positions.parse("20260102", "--to"), {"a": 0}, {"a": 10**9}) == {"a": 20260102}


def test_times_with_units():
    assert positions.parse("@1767323045s", "--to") == Position("time", 1767323045000)
    assert positions.parse("20260102T030405Z", "--to") == Position("time", 1767323045000)
    assert positions.parse("2h", "--to").value == pytest.approx(1000 * (time.time() - 7200), abs=600_000)
    assert positions.parse_time("1701011045000", "timestamp") == 1701011045000


@pytest.mark.parametrize(
    "value",
    ['{"a":19.90,"a":1E400,"b":[-0,12345678901234567890.12,"ä",null,true,{}]}', "1.10", "9" * 5000, '["\\ud800"]'],
    ids=range(4),
)
def test_json_stays_as_written(value):
    assert records.from_json(f'{{"value": {value}}}', "line 1").value == value.encode()


@pytest.mark.parametrize(
    "headers",
    ['{"id":"42"}', '[["id",42]]', '["id","42"]', '[{"key":"id","value":"42"}]', '[{"value":42,"name":"id"}]'],
)
def test_shapes_of_headers(headers):
    assert records.from_json(f'{{"value": "v", "headers": {headers}}}', "line 1").headers == [("id", b"42")]


@pytest.mark.parametrize(
    "rest",
    [
        *[
            f'"headers": {headers}'
            for headers in ('["a=1","b=2"]', '["id"]', '[{"a":1,"b":2}]', "[[null,1]]", '[{"value":1,"a":2}]')
        ],
        '"value": "w"',
        *['"key": ' + "[" * depth + "]" * depth for depth in (501, 5000)],
    ],
    ids=range(8),
)
def test_unclear_json_is_refused(rest):
    with pytest.raises(InvalidInput):
        records.from_json(f'{{"value": "v", {rest}}}', "line 1")


def read(data, **options):
    return [line for _, line in lines.of_data(io.BytesIO(data), lambda _: None, **options)]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_lines_of_text(encoding, end):
    assert read(f"ä{end}{end}b{end}".encode(encoding)) == ["ä".encode(), b"", b"b"]


@pytest.mark.parametrize(
    "data",
    [
        b"\xff\xfe\x01\x00\r\nab",
        b"\xff\xfeab\n\xfe",
        b"\xef\xbb\xbf\xff",
        b"\x1f\x8b\x08\x00",
        b"a\0b\0c\0d\0",
        b"a\rb\n\0",
    ],
)
def test_binary_data_passes_unchanged(data):
    assert b"\n".join(read(data)) == data


def test_utf_32_is_refused_by_name():
    with pytest.raises(InvalidInput, match="it is UTF-32: save it as UTF-8"):
        read("ä\n".encode("utf-32"))


def test_raw_input_keeps_the_marks_of_text():
    assert read(b"\xef\xbb\xbfa\r\n", raw=True) == [b"\xef\xbb\xbfa\r"]


@pytest.mark.parametrize(
    "text",
    [
        "client.id=C:\\app\\\nsecurity.protocol=SSL",
        "client.id=a\\\nsecurity.protocol: SSL",
        "client.id=a security.protocol=SSL",
        "client.id=a, bootstrap.servers=a:1",
        "log.dirs=C:\\data\\\nauthorizer.class.name=a.B",
        "log.dirs=/a ssl.client.auth=required",
        "sasl.jaas.config=a.B required;\\\nssl.client.auth=required",
        "export KAFKA_SECURITY_PROTOCOL=SSL",
        "export KAFKA_BROKERS=a:1",
        "[producer]\nsecurity.protocol=SSL\n[consumer]\nsecurity.protocol=PLAINTEXT",
        "[producer]\nbootstrap.servers=a:1\n[consumer]\nbootstrap.servers=b:1",
    ],
)
def test_config_that_another_would_hide_is_refused(text):
    with pytest.raises(InvalidInput, match=r"^f, line \d: "):
        read_properties("f", text)


def test_value_may_continue_with_options_and_addresses():
    text = 'sasl.jaas.config=a.B required \\\n ssl.protocol="SSL";\nbootstrap.servers=a:1,\\\n ssl.b.org:2'
    assert list(read_properties("f", text).values()) == ['a.B required ssl.protocol="SSL";', "a:1,ssl.b.org:2"]


@pytest.fixture
def cluster_of(tmp_path, monkeypatch):
    """The cluster that a command would use with this file. Nothing connects to it."""
    monkeypatch.delenv("TAUTOLOG_BOOTSTRAP", raising=False)

    def chosen(text, *arguments):
        (file := tmp_path / "client.properties").write_text(text)
        command = click.command()(cluster_options(lambda cluster: cluster))
        return str(command.main(["--command-config", str(file), *arguments], standalone_mode=False))

    return chosen


@pytest.mark.parametrize(
    "text",
    [
        "bootstrap.servers=SSL://a:1",
        "spring.kafka.bootstrap-servers=a:1,SASL_SSL://b:1",
        "security.protocol=PLAINTEXT\nconsumer.security.protocol=SSL",
        "security.protocol=PLAINTEXT\nKAFKA_SECURITY_PROTOCOL=sasl_ssl",
    ],
)
def test_only_an_explicit_choice_turns_off_the_security_of_a_file(cluster_of, text):
    with pytest.raises(InvalidInput, match=r"security\.protocol"):
        cluster_of(text, "--bootstrap", "c:1")
    assert cluster_of(text, "--bootstrap", "c:1", "-X", "security.protocol=PLAINTEXT") == "c:1"


@pytest.mark.parametrize(
    "text", ["spring.kafka.bootstrap-servers=a", "bootstrap.server=a", "KAFKA_BROKERS=a", "kafka.url=a:1,b:2"]
)
def test_brokers_under_another_name_do_not_mean_the_default_cluster(cluster_of, text):
    with pytest.raises(InvalidInput, match="give --bootstrap"):
        cluster_of(text)
    assert cluster_of(text, "--bootstrap", "c:1") == cluster_of(f"{text}\nbootstrap.servers=c:1") == "c:1"


def test_address_of_another_service_is_no_broker(cluster_of):
    text = "schema.registry.url=a:1\nproxy.url=socks5://a:1\nbootstrap.timeout.ms=1\nclient.id=a:1"
    assert cluster_of(text) == "127.0.0.1:9092"


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b"a\r\n\xff\x01\r\nb\r\n", [b"a", b"\xff\x01", b"b"]),
        (b"\xff\x01\r\na\r\n", [b"\xff\x01\r", b"a\r"]),
        (b"a\r\nb\n\x01\r\n", [b"a", b"b", b"\x01\r"]),
    ],
)
def test_text_and_bytes_with_cr_get_one_warning(data, expected):
    warnings = []
    assert [line for _, line in lines.of_data(io.BytesIO(data), warnings.append)] == expected
    assert ["--raw" in text for text in warnings] == [True]


def test_key_separator_does_not_make_a_text_binary():
    assert read(b"k\x1fv\r\n", separator=b"\x1f") == [b"k\x1fv"]


def test_line_of_kcat():
    line = '{"topic":"t","partition":0,"offset":1,"tstype":"create","ts":5,"broker":1,"headers":["a","1"],"key":null,"payload":"v"}'
    assert records.from_json(line, "line 1") == records.NewRecord(None, b"v", [("a", b"1")], 0, 5)


@pytest.mark.parametrize(
    ("rest", "cause"),
    [('"payload": "w"', "both payload and value"), ('"headers": [{"key": "b"}]', "header 'b' has no value")],
)
def test_unclear_field_is_named(rest, cause):
    with pytest.raises(InvalidInput, match=cause):
        records.from_json(f'{{"value": "v", {rest}}}', "line 1")


@pytest.mark.parametrize("text", ["2026", "202601"])
def test_year_or_month_beyond_the_end_is_not_guessed(text):
    position = positions.parse(text, "--to")
    with pytest.raises(InvalidInput, match=r"write 2026-01-01T00:00:00Z; for the end, write latest"):
        positions.resolve(None, position, {"a": 0}, {"a": 3})
    assert positions.resolve(None, position, {"a": 10**6}, {"a": 10**7}) == {"a": 10**6}


@pytest.mark.parametrize("offset", [2000, 9999, 200000, 999999, 10**9, 2 * 10**9, 2**31 - 1])
def test_large_offset_means_the_end(offset):
    assert positions.resolve(None, positions.parse(str(offset), "--to"), {"a": 0}, {"a": 3}) == {"a": 3}
