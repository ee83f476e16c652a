"""The configs, the ACLs, the quorum, the live tail and the decoded records of the console."""

import itertools
import json

from support.observed import DEAD, ask, shown_places, write
from support.served import wait_for
from support.servers.schema_registry import ORDER, TEA
from support.wire.raw_client import PRODUCE, RawClient, produce_request
from tautolog.client.cluster import Cluster
from tautolog.client.link import connect
from tautolog.client.positions import Position
from tautolog.client.reading import search
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import Record, batch_records, build


def test_configs_have_their_source_and_no_secret(served, url):
    answer = ask(url, "configs", broker=reading(url)["brokers"][0]["broker"])[1]
    found = {row["name"]: (row["value"], row["source"], row["secret"]) for row in answer["configs"]}
    assert found["log.retention.ms"] == ("-1", "file", False)
    assert found["num.partitions"] == ("1", "default", False)
    assert found["ssl.key.password"] == found["sasl.oauthbearer.jwks.endpoint.url"] == (None, "file", True)
    assert "s3cret" not in json.dumps(answer) + json.dumps(reading(url)) + served.log_text()
    assert "does not exist" in ask(url, "configs", topic="never")[1]["error"]
    assert "broker 77" in ask(url, "configs", broker=77)[1]["error"]


def reading(url):
    return wait_for(lambda: ask(url, "state")[1].get("reading"))


def test_single_broker_is_healthy_and_its_own_quorum(url):
    found = reading(url)
    (voter,) = found["quorum"]["voters"]
    assert (found["health"], voter["node"], voter["counts"]) == ([], found["quorum"]["leader"], True)
    assert ask(url, "acls") == (200, {"acls": None})


def test_tail_gives_each_new_record_once_and_counts_what_it_leaves_out(served, url):
    def follow(after, **more):
        page = ask(url, "tail", topic="tailed", after=after, **more)[1]
        return [record["value"] for record in page["records"]], page["after"], page["skipped"]

    def numbered(first, end):
        return [Record(at - first, at, None, b"%d" % at, []) for at in range(first, end)]

    with RawClient(served.address) as client:
        client.create("tailed", 2)
        assert follow(None) == ([], [[0, 0], [1, 0]], 0)
        write(client, "tailed", numbered(0, 2))
        write(client, "tailed", numbered(2, 3), 1)
        after = [[0, 2], [1, 1]]
        assert follow([[0, 0]]) == (["2", "1", "0"], after, 0)  # partition 1 is new to this page
        assert follow(after) == ([], after, 0)
        assert follow([[0, 2], [1, 99]]) == ([], after, 0)  # as after an unclean election
        assert "has lost its last records" in ask(url, "tail", topic="tailed", after=[[1, 99]])[1]["jumps"][0]
        write(client, "tailed", numbered(100, 180))
    assert follow(after) == ([str(at) for at in range(179, 129, -1)], [[0, 82], [1, 1]], 30)
    assert follow(after, text="101") == (["101"], [[0, 82], [1, 1]], 0)
    assert follow(None)[2] == 0


def test_dead_letter_with_large_headers_keeps_its_reason(served, url):
    headers = [("large", b"h" * 65_400), *DEAD, ("__dlq.errors.message", b"timeout" + b"." * 70_000 + b"end")]
    with RawClient(served.address) as client:
        client.create("large.dead")
        write(client, "large.dead", [Record(0, 5, None, b"v", headers)])
    (letter,) = ask(url, "records", topic="large.dead", reason="end", header="large")[1]["records"]
    assert (letter["reason"][:7], letter["source"]["topic"], letter["cut"]) == ("timeout", "returned", True)


def test_search_decodes_whole_values_and_tells_failures_apart(served, url, registry):
    prefix, later = registry.add(ORDER), registry.add(ORDER)
    large = b"\x10\x80\x80\x10" + b"x" * 2**17
    with RawClient(served.address) as client:
        client.create("decoded")
        values = [prefix + TEA, prefix + large, prefix + b"\x0e", b"plain"]
        write(client, "decoded", [Record(at, at, None, value, []) for at, value in enumerate(values)])
        plain, wrong, cut, good = (
            one["decoded"].get("value") for one in ask(url, "records", topic="decoded")[1]["records"]
        )
        assert (plain, good["text"], good["format"]) == (None, '{"id": 7, "item": "tea"}', "AVRO")
        assert (cut["cut"], cut["text"][:21]) == (True, '{"id": 8, "item": "xx')
        place = {"topic": "decoded", "places": shown_places(url, "decoded", 1), "decoded": True}
        assert json.loads(ask(url, "value", **place)[1]["value"]) == {"id": 8, "item": "x" * 2**17}
        ((_, _, other_identity),) = shown_places(url, "decoded", 0)
        assert "no longer has" in ask(url, "value", topic="decoded", places=[[0, 1, other_identity]])[1]["error"]
        assert ("does not match" in wrong["error"], wrong["registry_failed"]) == (True, False)
        (found,) = ask(url, "records", topic="decoded", text='"id": 7')[1]["records"]
        assert found["value"].encode() == prefix + TEA
        write(client, "decoded", [Record(0, 9, None, later + TEA, [])])
    registry.answer = (503, b"")
    try:
        page = ask(url, "records", topic="decoded")[1]
    finally:
        registry.answer = None
    assert page["records"][0]["decoded"]["value"]["registry_failed"]
    assert "is not available" in page["problems"][0]
    assert page["records"][-1]["decoded"]["value"] == good


def test_decoded_string_matches_without_its_quotes(served, url, registry):
    prefix = registry.add('"string"')
    keys = [prefix + bytes([2 * len(key)]) + key for key in (b'user "1"', b'user "12"')]
    with RawClient(served.address) as client:
        client.create("string-keys")
        write(client, "string-keys", [Record(at, at, key, b"v", []) for at, key in enumerate(keys)])
    wait_for(lambda: not ask(url, "records", topic="string-keys")[1]["problems"])  # the registry may just have failed
    for typed in ('user "1"', json.dumps('user "1"')):
        found = ask(url, "records", topic="string-keys", exact_key=typed)[1]["records"]
        assert [record["offset"] for record in found] == [0]


def test_search_decodes_only_the_batches_that_can_match(served, monkeypatch):
    decoded = []
    monkeypatch.setattr(search, "batch_records", lambda *batch: decoded.append(batch) or batch_records(*batch))
    with RawClient(served.address) as client:
        client.create("haystack")
        for number in range(20):
            headers = [("kind", b"kind-%02d" % number)]
            batch = build([Record(0, number, b"key-%02d" % number, b"value-%02d" % number, headers)])
            batch, _ = packed(batch, parse(batch), Codec.gzip if number % 2 else Codec.lz4)
            client.ask(PRODUCE, 9, produce_request("haystack", bytes(batch)))
    filters = ({"text": b"ue-07"}, {"key": b"y-07"}, {"exact_key": b"key-07"}, {"header": ("kind", b"kind-07")})
    with connect(Cluster(served.bootstrap, {})) as link:
        for start, wanted in itertools.product(("latest", "earliest"), filters):
            decoded.clear()
            page = search.Search(link, search.Query("haystack", Position(start), **wanted)).page()
            assert ([record.offset for record in page.records], page.left, len(decoded)) == ([7], {}, 1)
