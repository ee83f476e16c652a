"""`tautolog backup` and `restore`. librdkafka writes and reads the topics, so the comparison does not depend on their client."""

import gzip
import io
import json
import time
from contextlib import closing

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from support.command import command
from support.served import TIMEOUT_S
from support.storage.logs import sealed
from support.wire.raw_client import PRODUCE, RawClient, produce_request
from tautolog.client import backup, backup_file, sending
from tautolog.client.errors import InvalidInput
from tautolog.client.protocol import EARLIEST, LATEST
from tautolog.protocol.records.record import build, records

RECORDS = [
    {"key": b"k", "value": "ä\n\u2028".encode(), "headers": [("a", b"1"), ("a", b"\xff"), ("null", None), ("", b"")]},
    {"key": b"\xfe", "value": None, "timestamp": 946_684_800_000},
    {"key": None, "value": None, "partition": 2},
    {"key": b"", "value": b"", "partition": 2},
    {"key": None, "value": b"x" * 70_000},  # it fits into max.message.bytes only with compression
]


@pytest.fixture(scope="module")
def run(broker):
    return lambda *arguments, **options: command(*arguments, "--bootstrap", broker.bootstrap, **options)


def fill(broker, run, topic, *configs):
    options = [f"--config={config}" for config in ("retention.ms=-1", "max.message.bytes=5000", *configs)]
    assert run("topic", "create", topic, "--partitions", 3, *options)[0] == 0
    producer = Producer({"bootstrap.servers": broker.bootstrap, "compression.type": "gzip"})
    for record in RECORDS:
        producer.produce(topic, **{"partition": 0, **record})
    assert producer.flush(TIMEOUT_S) == 0


def read(broker, topic, partitions=3):
    config = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10}
    found = []
    with closing(Consumer({"bootstrap.servers": broker.bootstrap, **config})) as consumer:
        consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in range(partitions)])
        for _ in range(partitions):
            while not (one := consumer.poll(TIMEOUT_S)).error():
                found.append((one.partition(), one.offset(), one.timestamp()[1], one.key(), one.headers(), one.value()))
    return sorted(found)


@pytest.fixture(scope="module")
def saved(broker, run, tmp_path_factory):
    file = tmp_path_factory.mktemp("saved") / "saved.gz"
    fill(broker, run, file.parent.name)
    assert run("backup", file.parent.name, file)[0] == 0
    return file


@pytest.mark.quick("CreateTime")
@pytest.mark.parametrize("timestamps", ["CreateTime", "LogAppendTime"])
def test_restored_topic_equals_the_saved_one(broker, run, tmp_path, monkeypatch, timestamps):
    monkeypatch.setattr(sending, "WINDOW_BYTES", 2000)
    topic, copy, file = tmp_path.name, f"{tmp_path.name}-copy", tmp_path / "backup.gz"
    fill(broker, run, topic, f"message.timestamp.type={timestamps}")
    run("topic", "alter", topic, "--config", "message.timestamp.before.max.ms=1000")
    assert run("backup", topic, file) == (0, f"saved 5 records of topic {topic}\n")
    assert run("restore", "-", "--topic", copy, stdin=file.read_bytes()) == (0, f"restored 5 records to topic {copy}\n")
    assert read(broker, copy) == read(broker, topic)
    first, second = json.loads(run("topic", "describe", topic, copy, "--json")[1])
    assert (second["configs"], len(second["partitions"])) == (first["configs"], 3)


@pytest.mark.quick
def test_aborted_transaction_is_not_saved(broker, run, tmp_path):
    topic, file = tmp_path.name, tmp_path / "backup.gz"
    run("topic", "create", topic)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": topic})
    producer.init_transactions(TIMEOUT_S)
    for value, end in (
        ("committed", producer.commit_transaction),
        ("aborted", producer.abort_transaction),
    ):
        producer.begin_transaction()
        producer.produce(topic, value)
        producer.flush(TIMEOUT_S)
        end(TIMEOUT_S)
    assert run("backup", topic, file)[0] == 0
    assert [record.value for record in backup_file.read(io.BytesIO(file.read_bytes()), "f")] == [b"committed"]


def test_each_cut_and_each_changed_byte_is_noticed(saved):
    data = saved.read_bytes()
    for at in range(len(data)):
        with pytest.raises(InvalidInput):
            backup_file.verify(io.BytesIO(data[:at]), "f")
        changed = data[:at] + bytes([data[at] ^ 4]) + data[at + 1 :]
        try:
            backup_file.verify(io.BytesIO(changed), "f")
        except InvalidInput:
            continue
        assert gzip.decompress(changed) == gzip.decompress(data)  # for example the time in the header of gzip


@pytest.mark.parametrize(
    ("change", "words"),
    [
        (lambda lines: lines[:-1], "its end is missing"),
        (lambda lines: lines[:2] + lines[3:], "number of records, 4"),
        (lambda lines: lines + lines, "number of records, 5"),
        (lambda lines: lines[1:], "describes no topic"),
        (lambda lines: [b'{"tautolog-backup": 3}\n'], "a newer Tautolog"),
    ],
)
def test_damaged_backup_creates_no_topic(run, saved, change, words):
    lines = gzip.decompress(saved.read_bytes()).splitlines(keepends=True)
    code, text = run("restore", "-", "--topic", "never", stdin=gzip.compress(b"".join(change(lines))))
    assert code == 64
    assert words in text
    assert run("topic", "describe", "never")[0] == 1


def test_only_its_owner_can_read_a_backup(saved):
    assert saved.stat().st_mode & 0o077 == 0


def test_expired_backup_needs_a_chosen_retention(run, tmp_path):
    def backup_with(*timestamps):
        header = {"tautolog-backup": 1, "topic": "t", "partitions": 1, "replication_factor": 1, "configs": {}}
        lines = [{"value": "v", "partition": 0, "timestamp": timestamp} for timestamp in timestamps]
        return "\n".join(map(json.dumps, [header, *lines, {"records": len(lines)}]))

    now_ms = time.time_ns() // 1_000_000
    last_week = now_ms - 8 * 86_400_000
    restore = "restore", "-", "--topic", tmp_path.name
    code, text = run(*restore, stdin=backup_with(last_week))
    assert (code, text.endswith("--config retention.ms=-1")) == (64, True)
    assert run(*restore, "--config", "retention.ms=30d", stdin=backup_with(last_week))[0] == 0  # so it did not exist
    assert run("restore", "-", "--topic", f"{tmp_path.name}-busy", stdin=backup_with(last_week, now_ms))[0] == 0


def test_nothing_is_replaced(run, saved):
    assert run("backup", saved.parent.name, saved) == (64, f"{saved} exists: delete it or choose another name")
    assert "already exists" in run("restore", saved)[1]
    assert command("restore", saved, "--check")[1].endswith("3 partitions, 5 records\n")


def test_failed_backup_leaves_no_file(run, saved, tmp_path, monkeypatch):
    offsets = {EARLIEST: 50, LATEST: 60}  # as if the log had been longer at the start
    monkeypatch.setattr(backup, "all_offsets", lambda _, places, at, **__: dict.fromkeys(places, offsets[at]))
    assert "was truncated, and no longer has offset 50" in run("backup", saved.parent.name, tmp_path / "backup.gz")[1]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("option", "words"),
    [
        ("--delete-config=retention.mss", "has only these configs: cleanup.policy, compression.type"),
        ("--config=cleanup.policy=compact", "has records without a key"),
        ("--replication-factor=32768", "at most 32767"),
        ("--check", "--check creates no topic"),
    ],
)
def test_impossible_restore_creates_no_topic(run, saved, tmp_path, option, words):
    code, text = run("restore", saved, "--topic", tmp_path.name, option)
    assert code == 64
    assert words in text
    assert run("topic", "describe", tmp_path.name)[0] == 1


def write_batch(broker, topic, batch):
    with RawClient(broker.address) as client:
        client.create(topic, configs={"retention.ms": "-1"})
        client.ask(PRODUCE, 9, produce_request(topic, bytes(sealed(batch))))


def test_time_before_1970_is_restored(broker, run, tmp_path):
    topic, copy, file = tmp_path.name, f"{tmp_path.name}-copy", tmp_path / "backup.gz"
    write_batch(broker, topic, build([(b"k", b"v")], timestamp=-5000))
    assert run("backup", topic, file)[0] == run("restore", file, "--topic", copy)[0] == 0
    with RawClient(broker.address) as client:
        assert [record.timestamp for record in records(client.fetch(copy, 0).records)] == [-5000]


@pytest.mark.parametrize("codec", [1, 4])
def test_backup_names_a_damaged_batch(broker, run, tmp_path, codec):
    batch = build([(b"k", b"not compressed" * 50_000)], timestamp=1)  # the broker opens only a small batch
    batch[22] |= codec
    write_batch(broker, tmp_path.name, batch)
    code, text = run("backup", tmp_path.name, tmp_path / "backup.gz")
    assert (code, list(tmp_path.iterdir())) == (1, [])
    assert "a damaged batch" in text
