"""The real stores keep the guarantees of the port, and explain their failures without secrets."""

import asyncio
import os
import shutil
import threading
import traceback
from contextlib import nullcontext

import pytest

from support.command import command
from support.served import wait_for
from support.servers.s3_server import KEY, SECRET
from support.servers.scripted_s3 import ScriptedS3, error
from support.sizes import size
from support.tiered import tiered_topics
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.runtime.store_calls import Delete, Get, ListFolders, ListObjects, NotFound, Put, Swap, Swapped
from tautolog.local.process import StartError
from tautolog.net.disk.directory import MARKER, VERSION, Refused
from tautolog.net.stores import cloud, directory, variables
from tautolog.net.stores.opening import CHECKS, checked_store, note_use, open_store
from tautolog.net.stores.store import StoreError, normal_url

S3 = "s3://history/prefix"


def run(store, *requests):
    """Return the outcome of the last request."""

    async def in_turn():
        return [await store.execute(request) for request in requests][-1]

    return asyncio.run(in_turn())


def listed(store, folder):
    keys, more = [], True
    while more:
        objects, more = run(store, ListObjects(folder, keys[-1] if keys else ""))
        keys += [one.key for one in objects]
    return keys


@pytest.mark.quick("directory")
def test_reads_are_ranged_and_a_missing_object_is_no_failure(url):
    store = open_store(url, create=True)
    run(store, Put("a/b+c=2E", b"old"), Put("a/b+c=2E", b"0123456789"))
    parts = [(0, None), (7, None), (2, 3), (8, 5), (10, 1), (12, None)]
    assert [run(store, Get("a/b+c=2E", *part)) for part in parts] == [b"0123456789", b"789", b"234", b"89", b"", b""]
    assert run(store, ListObjects("")).objects[0][:2] == ("a/b+c=2E", 10)
    assert isinstance(run(store, Delete(["never/stored", "a/b+c=2E"]), Get("a/b+c=2E", 0, 1)), NotFound)
    assert listed(store, "") == []


def test_large_object_is_stored_whole(url):
    data = os.urandom(cloud.UNSIGNED_BYTES + 1)
    assert run(open_store(url, create=True), Put("large", data), Get("large")) == data


@pytest.mark.quick("directory")
def test_conditional_put_stores_only_over_the_expected_content(url):
    store = open_store(url, create=True)
    tries = [(b"0", b"x"), (None, b"1"), (None, b"x"), (b"1", b"2"), (b"1", b"x"), (b"2", b"3")]
    stored = [run(store, Swap("a/claim", *one)) is not Swapped.NO for one in tries]
    assert stored == [False, True, False, True, False, True]
    assert run(store, Get("a/claim")) == b"3"


def test_pages_have_each_object_of_their_folder_once(url, monkeypatch):
    for module in (cloud, directory):
        monkeypatch.setattr(module, "MOST_KEYS", 4)
    store = open_store(url, create=True)
    keys = [f"top/{folder}/{number}.data" for folder in ("1", "1-b", "10", "2") for number in range(5)]
    run(store, *(Put(key, b"x") for key in [*keys, "topic/1", "to"]))
    assert sorted(listed(store, "top")) == sorted(keys)
    assert listed(store, "top/1") == keys[:5]
    assert [run(store, ListFolders(folder)) for folder in ("", "top", "none")] == [
        ["top", "topic"],
        ["1", "1-b", "10", "2"],
        [],
    ]


def test_list_of_s3_continues_after_the_first_page_of_the_server(s3):
    store, keys = open_store(s3.url), [f"many/{number:04}" for number in range(1005)]
    run(store, *(Put(key, b"") for key in keys))
    assert listed(store, "many") == keys
    run(store, Delete(keys[:1000]))
    assert listed(store, "many") == keys[1000:]


# a directory


def test_put_syncs_the_file_before_its_name_and_then_each_folder(tmp_path, monkeypatch):
    store, synced = open_store(str(tmp_path), create=True), []
    run(store, ListFolders(""))
    target = tmp_path / "a" / "b" / "key"
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append((os.fstat(descriptor).st_ino, target.exists())))
    run(store, Put("a/b/key", b"x"))
    assert synced == [(path.stat().st_ino, path != target) for path in (target, *target.parents[:3])]


def test_directory_keeps_no_abandoned_upload_and_no_empty_folder(tmp_path):
    uploads = tmp_path / directory.UPLOADS
    uploads.mkdir()
    for name in ("abandoned", "running"):
        (uploads / name).touch()
    os.utime(uploads / "abandoned", (0, 0))
    run(open_store(str(tmp_path)), Put("a/b/key", b"x"), Delete(["a/b/key"]))
    assert sorted(tmp_path.rglob("*")) == [uploads, uploads / "running"]


@pytest.mark.parametrize("asked", [Put("key", b""), Get("key"), ListObjects(""), Delete(["key"])])
def test_directory_that_is_no_longer_mounted_is_down_and_not_empty(tmp_path, asked):
    store = open_store(str(tmp_path), create=True)
    run(store, ListFolders(""))
    shutil.rmtree(tmp_path / directory.UPLOADS)
    with pytest.raises(StoreError, match="mounted"):
        run(store, asked)
    assert not any(tmp_path.iterdir())


def test_file_system_that_hangs_blocks_neither_the_loop_nor_all_threads(tmp_path, monkeypatch):
    monkeypatch.setattr(directory, "MOST_THREADS", 2)
    store, answers = open_store(str(tmp_path), create=True), threading.Event()
    monkeypatch.setattr(store, "_check_root", answers.wait)
    try:
        for _ in range(2):
            with pytest.raises(TimeoutError):
                asyncio.run(asyncio.wait_for(store.execute(Get("key")), 0.01))
        with pytest.raises(StoreError, match="not responding"):
            run(store, Get("key"))
    finally:
        answers.set()


# answers of a cloud


def test_throttled_put_is_repeated_and_is_one_request_at_any_size(point_at):
    answers = [error(503, "SlowDown"), error(429, "TooManyRequests"), (200, "")]
    with ScriptedS3(lambda *_: answers.pop(0)) as server:
        point_at(server.port)
        run(open_store(S3), Put("key", bytes(6 << 20)))
    assert server.requests == [("PUT", "/history/prefix/key")] * 3


@pytest.mark.quick("compares-Swapped.YES")
@pytest.mark.parametrize(
    ("server", "outcome"),
    [
        ("compares", Swapped.YES),
        ("loses a race", Swapped.NO),
        ("ignores", Swapped.UNCHECKED),
        ("refuses", Swapped.UNCHECKED),
    ],
)
def test_server_without_a_conditional_put_is_noticed_and_still_used(point_at, server, outcome):
    stored = []

    def answer(method, _path, headers):
        condition = headers.get("If-Match")
        if method == "GET":
            return 200, "old"
        if condition and server == "refuses":
            return error(501, "NotImplemented")
        if server == "loses a race" or (server == "compares" and condition != '"1"'):
            return error(412, "PreconditionFailed")
        stored.append(condition)
        return 200, ""

    with ScriptedS3(answer) as s3:
        point_at(s3.port)
        assert run(open_store(S3), Swap("claim", b"old", b"new")) is outcome
    assert len(stored) == (outcome is not Swapped.NO)


@pytest.mark.parametrize(
    ("code", "text", "lasting"), [("AccessDenied", "access is denied", True), ("InternalError", "it answers", False)]
)
def test_deletion_that_fails_for_one_key_names_the_reason(point_at, code, text, lasting):
    key = "/".join([*S3.split("/")[3:], "a"])
    refusal = f"<DeleteResult><Error><Key>{key}</Key><Code>{code}</Code><Message>No</Message></Error></DeleteResult>"
    with ScriptedS3(lambda *_: (200, refusal)) as s3:
        point_at(s3.port)
        with pytest.raises(StoreError, match=f"{text}.*{code}") as raised:
            run(open_store(S3), Delete(["a"]))
    assert raised.value.lasting == lasting


@pytest.mark.parametrize(
    ("refusal", "signed"),
    [
        (None, [False, False]),
        (error(400, "InvalidRequest"), [False, True, True]),
        (error(403, "AccessDenied"), [False, True, True]),
        (error(501, "NotImplemented"), [False, True, True]),
    ],
)
def test_large_put_has_a_checksum_in_place_of_its_hash_unless_the_server_refuses_that(
    point_at, monkeypatch, refusal, signed
):
    monkeypatch.setattr(cloud, "RETRIES", 0)
    seen = []

    def answer(_method, _path, headers):
        seen.append(headers["x-amz-content-sha256"] != "UNSIGNED-PAYLOAD")
        assert seen[-1] != ("x-amz-checksum-crc64nvme" in headers)
        return refusal if refusal and not seen[-1] else (200, "")

    with ScriptedS3(answer) as server:
        point_at(server.port)
        run(open_store(S3), *[Put("key", bytes(cloud.UNSIGNED_BYTES))] * 2)
    assert seen == signed


@pytest.mark.parametrize(
    ("environment", "unsigned"),
    [
        ({}, True),
        ({"AWS_ENDPOINT_URL": "https://store.example"}, True),
        ({"AWS_ENDPOINT": "http://[::1]:9000"}, True),
        ({"AWS_ENDPOINT_URL": "http://127.0.0.1.example"}, False),
        ({"AWS_ENDPOINT_URL": "https://store.example", "AWS_ENDPOINT_URL_S3": "http://192.0.2.1"}, False),
        ({"AWS_UNSIGNED_PAYLOAD": "false"}, False),
        ({"AWS_CHECKSUM_ALGORITHM": "sha256"}, False),
    ],
)
def test_payload_is_signed_on_an_open_network_and_as_the_operator_says(environment, unsigned):
    assert variables.permits_unsigned(environment) == unsigned


def test_deletion_goes_on_after_a_missing_object(point_at, monkeypatch):
    """With single requests and status 404, as Google and Azure do it."""
    monkeypatch.setenv("AWS_DISABLE_BULK_DELETE", "true")
    with ScriptedS3(lambda _method, path, _: error(404, "NoSuchKey") if path.endswith("/0") else (204, "")) as server:
        point_at(server.port)
        run(open_store(S3), Delete([str(number) for number in range(30)]))
    assert len(set(server.requests)) == 30


@pytest.mark.parametrize(
    ("answer", "text", "lasting"),
    [
        (error(403, "InvalidAccessKeyId"), "access is denied (403 InvalidAccessKeyId)", True),
        (error(404, "NoSuchBucket"), "the bucket does not exist", True),
        (error(301, "PermanentRedirect"), "set AWS_REGION", True),
        (error(403, "RequestTimeTooSkewed"), "the clock", False),
        (error(500, "InternalError"), "it answers 500 InternalError", False),
    ],
)
def test_failure_is_short_and_has_no_credentials(point_at, monkeypatch, answer, text, lasting):
    monkeypatch.setattr(cloud, "RETRIES", 0)
    monkeypatch.setenv("AWS_SESSION_TOKEN", "session-token")
    with ScriptedS3(lambda _method, _path, headers: (answer[0], f"{answer[1]}{headers}")) as server:  # S3 repeats them
        point_at(server.port)
        with pytest.raises(StoreError) as raised:
            run(open_store(S3), Get("key"))
    assert (text in str(raised.value), raised.value.lasting) == (True, lasting), raised.value
    shown = "".join(traceback.format_exception(raised.value))
    assert not any(secret in shown for secret in (KEY, SECRET, "session-token"))


PAGE = "<html><head><title>Maintenance</title></head><body><h1>Back soon</h1></body></html>"
GATEWAYS = {
    "404": (404, "404 page not found"),
    "404 page": (404, PAGE, {"Content-Type": "text/html"}),
    "200 page": (200, PAGE, {"Content-Type": "text/html; charset=utf-8"}),
    "416": (416, ""),
}


@pytest.mark.quick("404")
@pytest.mark.parametrize("gateway", GATEWAYS)
def test_response_of_a_gateway_is_an_outage(point_at, monkeypatch, gateway):
    monkeypatch.setattr(cloud, "RETRIES", 0)
    requests = Get("a"), Get("a", 500, 2), ListObjects("a"), ListFolders(""), Delete(["a"]), Swap("a", b"old", b"new")
    with ScriptedS3(lambda *_: GATEWAYS[gateway]) as server:
        point_at(server.port)
        store = open_store(S3)
        for request in requests:
            with pytest.raises(StoreError) as raised:
                run(store, request)
            assert not raised.value.lasting, (request, raised.value)


def listing(key, more=""):
    contents = f"<Key>prefix/{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>"
    return 200, f"<ListBucketResult><Contents>{contents}</Contents>{more}</ListBucketResult>"


def test_list_is_whole_if_an_outage_ends_or_begins_during_it(point_at):
    responses = [(200, PAGE), error(404, "NoSuchKey"), listing("a")]
    responses += [listing("a", "<NextContinuationToken>b</NextContinuationToken>"), (200, PAGE), (200, PAGE)]
    with ScriptedS3(lambda *_: responses.pop(0)) as server:
        point_at(server.port)
        store = open_store(S3)
        assert listed(store, "") == ["a"]
        with pytest.raises(StoreError, match="another server responds"):
            listed(store, "")


@pytest.mark.quick
def test_empty_list_is_an_outage_while_an_object_can_be_read(point_at):
    keys = {"claim"}

    def respond(_method, path, _headers):
        if "list-type" in path:
            return 200, PAGE
        if path.rpartition("/")[2] in keys:
            return 206, "c", {"Content-Range": "bytes 0-0/5"}
        return error(404, "NoSuchKey")

    with ScriptedS3(respond) as server:
        point_at(server.port)
        store = open_store(S3)
        assert run(store, Get("claim", 0, 1)) == b"c"
        for request in (ListObjects("a"), ListFolders("")):
            with pytest.raises(StoreError, match="another server responds"):
                run(store, request)
        keys.clear()
        assert listed(store, "a") == []


def test_azure_deletes_a_missing_object(monkeypatch):
    part = "Content-Type: application/http\r\nContent-ID: 0\r\n\r\nHTTP/1.1 404 The specified blob does not exist."
    batch = f"--b\r\n{part}\r\nx-ms-error-code: BlobNotFound\r\nContent-Length: 0\r\n\r\n\r\n--b--\r\n"

    def respond(method, _path, _headers):
        if method == "POST":
            return 202, batch, {"Content-Type": "multipart/mixed; boundary=b"}
        return error(404, "BlobNotFound")

    with ScriptedS3(respond) as server:
        monkeypatch.setenv("AZURE_STORAGE_ENDPOINT", f"http://127.0.0.1:{server.port}")
        monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_NAME", "account")
        monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_KEY", "a2V5")
        assert isinstance(run(open_store("az://container"), Delete(["a"]), Get("a")), NotFound)


def test_missing_credentials_are_named(point_at, monkeypatch):
    with ScriptedS3(lambda *_: (404, "")) as server:
        point_at(server.port)  # it is also the metadata service, which the library asks instead
        for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
            monkeypatch.delenv(name)
        with pytest.raises(Refused, match="there are no credentials; set AWS_ACCESS_KEY_ID"):
            checked_store(S3, 1, None)
    assert server.requests == [("PUT", "/latest/api/token")]


# the start of a broker


@pytest.mark.parametrize(
    ("address", "text"),
    [
        (f"s3://{KEY}:{SECRET}@bucket", "come from the environment"),
        (f"az://container/prefix?sig={SECRET}", "come from the environment"),
        ("ftp://bucket", "write s3://BUCKET/PREFIX"),
        ("s3:/bucket", "write s3://BUCKET/PREFIX"),
        ("s3://", "write s3://BUCKET/PREFIX"),
        ("", "write s3://BUCKET/PREFIX"),
        ("arn:aws:s3:::bucket", "write s3://BUCKET/PREFIX"),
        ("127.0.0.1:9000", "write s3://BUCKET/PREFIX"),
        ("s3//bucket", "write s3://BUCKET/PREFIX"),
        ("bucket.s3.amazonaws.com", "write s3://BUCKET/PREFIX"),
        ("history\n", "write s3://BUCKET/PREFIX"),
        ("s3://bucket\n", "only letters"),
        ("s3://bucket/a//b", "only letters"),
        ("s3://fast--use1-az4--x-s3", "S3 Express"),
    ],
)
def test_wrong_address_is_refused_without_being_repeated(tmp_path, monkeypatch, address, text):
    monkeypatch.chdir(tmp_path)
    code, said = command("serve", "--data", tmp_path / "data", "--listen", "127.0.0.1:0", "--remote-storage", address)
    assert (code, text in said, SECRET in said) == (64, True, False), said
    assert not any(tmp_path.iterdir())


def test_directory_with_an_odd_name_is_accepted_if_it_exists_or_is_written_as_a_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert normal_url("./old:1") == str(tmp_path / "old:1")
    (tmp_path / "old:1").mkdir()
    assert normal_url("old:1") == str(tmp_path / "old:1")


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("AWS_ENDPOINT_URL", "127.0.0.1:9"),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:9\n"),
        ("AWS_ENDPOINT_URL", ""),
        ("AWS_ACCESS_KEY_ID", f"{KEY}\n"),
        ("AWS_SECRET_ACCESS_KEY", f"{SECRET}\r"),
        ("AWS_SESSION_TOKEN", f"{SECRET}\n"),
        ("AWS_REGION", "eu west"),
        ("AZURE_STORAGE_ENDPOINT", "127.0.0.1:9"),
        ("GOOGLE_BASE_URL", "127.0.0.1:9"),
    ],
)
def test_wrong_variable_is_named_before_any_request(point_at, monkeypatch, name, value):
    point_at(9)
    monkeypatch.setenv(name, value)
    with pytest.raises(StoreError, match=f"^{name} ") as raised:
        open_store({"AWS": S3, "AZURE": "az://container", "GOOGLE": "gs://bucket"}[name.partition("_")[0]])
    assert not any(secret in str(raised.value) for secret in (KEY, SECRET))


@pytest.mark.quick
def test_kind_of_google_credentials_that_does_not_work_is_named(tmp_path, monkeypatch):
    (tmp_path / "key.json").write_text('{"type": "external_account"}')
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(tmp_path / "key.json"))
    with pytest.raises(StoreError, match="external_account; only service_account and authorized_user"):
        open_store("gs://bucket")


@pytest.mark.parametrize("refusal", [(403, ""), error(404, "NoSuchBucket")])
@pytest.mark.parametrize(
    ("version", "used", "starts"), [(4, S3, True), (3, None, True), (4, None, False), (4, "s3://other", False)]
)
def test_broker_that_has_used_its_store_starts_although_it_is_refused(
    point_at, tmp_path, refusal, version, used, starts
):
    (tmp_path / MARKER).write_text(f"{VERSION}={version}\n")
    if used:
        note_use(tmp_path, used)
    warnings = []
    with ScriptedS3(lambda *_: refusal) as server, nullcontext() if starts else pytest.raises(Refused):
        point_at(server.port)
        checked_store(S3, 1, warnings.append, [tmp_path])
    assert len(warnings) == starts


@pytest.mark.quick("status 403")
@pytest.mark.parametrize("each_key", [False, True], ids=["status 403", "status 200 with an error for the key"])
def test_start_is_refused_without_the_permission_to_delete(point_at, tmp_path, each_key):
    def answer(method, path, _headers):
        if method == "PUT":
            return 200, ""
        if path.endswith("never-written"):
            return error(404, "NoSuchKey")
        if method == "GET":
            return (200, "<ListBucketResult/>") if "list-type" in path else (206, "c", {"Content-Range": "bytes 0-0/5"})
        status, refusal = error(403, "AccessDenied", f"<Key>prefix/{CHECKS}/1</Key><Message>No</Message>")
        return (200, f"<DeleteResult>{refusal}</DeleteResult>") if each_key else (status, refusal)

    with ScriptedS3(answer) as server:
        point_at(server.port)
        with pytest.raises(Refused, match=r"access is denied.*permissions"):
            checked_store(S3, 1, print, [tmp_path])  # as a node of a cluster, which starts if the store is only down
    assert [method for method, _ in server.requests][-3:] == ["PUT", "GET", "POST"]


@pytest.mark.quick
def test_list_of_a_directory_reads_each_folder_once(tmp_path, monkeypatch):
    monkeypatch.setattr(directory, "MOST_KEYS", 3)
    names = [f"top/{folder}/{number}" for folder in "ab" for number in range(10)]
    for name in names:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    store, scanned, real = open_store(str(tmp_path), read_only=True), [], os.scandir
    run(store, ListObjects("top"))  # this list is never continued
    (tmp_path / "top/a/x").touch()
    monkeypatch.setattr(os, "scandir", lambda path: scanned.append(path) or real(path))
    listed, more = [], True
    while more:
        objects, more = run(store, ListObjects("top", listed[-1] if listed else ""))
        listed += [one.key for one in objects]
    assert (listed, len(scanned)) == (sorted([*names, "top/a/x"]), 3)


def test_switch_of_kafka_must_agree_with_the_address():
    cases = [
        {"remote.log.storage.system.enable": on, "remote.storage.url": url}
        for on in ("true", "false")
        for url in (S3, "")
    ]
    assert [BrokerConfig.check(settings) is None for settings in cases] == [True, False, False, True]


def test_real_server_refuses_a_wrong_secret_and_a_wrong_bucket_even_for_a_cluster_that_exists(s3, monkeypatch):
    checked_store(s3.url, 1, None)
    assert listed(open_store(s3.url), "") == []
    with pytest.raises(Refused, match="the bucket does not exist"):
        checked_store("s3://mistyped/prefix", 1, print)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    with pytest.raises(Refused, match="access is denied"):
        checked_store(s3.url, 1, print)


@pytest.mark.parametrize("brokers", size([3], [1, 3]))
def test_new_cluster_is_refused_in_one_sentence_if_the_store_does_not_answer(serve, tmp_path, brokers):
    with pytest.raises(StartError):
        serve(arguments=["--remote-storage", S3], brokers=brokers)
    said = (tmp_path / "broker-0" / "broker.log").read_text(encoding="utf-8").splitlines()
    assert said == [f"tautolog: remote.storage.url: {S3} cannot be used: the connection is refused"]
    assert not (tmp_path / "broker-0" / "data").exists()


def test_health_says_how_to_use_a_copy_of_a_directory_that_lacks_its_hidden_folder(serve, tmp_path):
    store = tmp_path / "the store"
    broker = serve(tiered_topics.SETTINGS, arguments=["--remote-storage", str(store)])
    tiered_topics.create(broker)
    tiered_topics.write(broker, range(300))
    tiered_topics.await_upload(broker, 300)
    broker.stop()
    shutil.copytree(store.rename(tmp_path / "old"), store, ignore=shutil.ignore_patterns(".*"))
    broker.start()
    advice = f"run: mkdir -p '{store}/.uploads'"
    wait_for(lambda: advice in command("cluster", "health", "--bootstrap", broker.bootstrap)[1])
    (store / ".uploads").mkdir()
    tiered_topics.assert_has(broker, range(300))


def test_start_does_not_create_a_used_directory_again_below_its_mount_point(serve, tmp_path):
    broker = serve(arguments=["--remote-storage", str(tmp_path / "store")])
    (tmp_path / "store").rename(tmp_path / "not mounted")
    assert (
        f"may not be mounted; if it is mounted, run: mkdir -p {tmp_path}/store/.uploads; the broker is starting"
        in broker.restart().log_text()
    )
    assert not (tmp_path / "store").exists()


def test_broker_with_data_starts_while_the_store_is_down(serve):
    broker = serve()
    broker.arguments = ["--remote-storage", S3]
    assert "cannot be used: the connection is refused; the broker is starting" in broker.restart().log_text()
    assert broker.stop() == 0
