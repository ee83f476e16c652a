"""Calls to other nodes over TCP. The other side is a small node or a faulty peer."""

import asyncio
import contextlib
import errno
import random
import select
import socket as sockets
import ssl
import threading
from collections import Counter
from itertools import permutations
from unittest.mock import Mock

import pytest
import trustme
import uvloop

from support.broker.small_server import API_VERSIONS, ENVELOPE, FETCH, HEARTBEAT, KNOWN, SmallServer, until
from support.cycles import no_exception_in_a_cycle
from tautolog.common.binding import bind
from tautolog.core.quorum.discovery import OFFERED
from tautolog.core.runtime.node import CONTROLLERS, ITSELF, Answer, Call, FailureKind, Peer
from tautolog.net.server.calls import Calls, Secured
from tautolog.net.server.listener import Limits
from tautolog.protocol.codec import encode_response
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse
from tautolog.protocol.messages.envelope import EnvelopeRequest
from tautolog.protocol.messages.fetch import FetchableTopicResponse, FetchRequest, FetchResponse, PartitionData
from tautolog.protocol.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from tautolog.protocol.scram import LoginError


@pytest.fixture(params=[asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def run(request):
    def run(coroutine):
        with asyncio.Runner(loop_factory=request.param) as runner:
            return runner.run(asyncio.wait_for(coroutine, 20))

    return run


class Caller:
    """Makes calls to one address, and keeps their outcomes."""

    def __init__(self, address, secured=None):
        self.address = address
        self.outcomes = {}
        self.calls = Calls(self.answered, secured)
        self.made = 0
        self.then = {}

    def answered(self, number, outcome):
        assert number not in self.outcomes, "a call has one outcome"
        self.outcomes[number] = outcome
        self.then.pop(number, lambda: None)()

    def call(self, body, *, key=HEARTBEAT, versions=(0, 4), channel="one", timeout_ms=10_000, client=None):
        self.made += 1
        self.calls.send(Call(self.made, self.address, channel, key, versions, body, timeout_ms, client=client))
        return self.made

    def heartbeat(self, number, **how):
        return self.call(HeartbeatRequest(generation_id=number), **how)

    async def outcome(self, number):
        await until(lambda: number in self.outcomes)
        return self.outcomes[number]


def test_calls_of_one_channel_share_a_connection_and_keep_their_order(run):
    async def scenario():
        async with SmallServer() as server:
            caller = Caller(server.addresses["PLAINTEXT"])
            for number in range(1, 50):
                caller.heartbeat(number)
            await caller.outcome(49)
            assert [(number, outcome.message.error_code) for number, outcome in caller.outcomes.items()] == [
                (number, number) for number in range(1, 50)
            ]
            assert not server.node.gone
            caller.calls.close()
            await until(lambda: server.node.gone)
            assert len(server.node.gone) == 1

    run(scenario())


def test_waiting_call_does_not_block_another_channel(run):
    async def scenario():
        async with SmallServer() as server:
            server.node.later.add("fetch")  # a request's client id is its channel
            caller = Caller(server.addresses["PLAINTEXT"])
            waiting = caller.call(FetchRequest(max_bytes=3_000_000), key=FETCH, channel="fetch")
            await until(lambda: server.node.waiting)
            assert (await caller.outcome(caller.heartbeat(7))).message.error_code == 7
            assert waiting not in caller.outcomes
            server.answer_all()
            await caller.outcome(caller.heartbeat(1))
            answer = await caller.outcome(waiting)
            assert len(answer.message.responses[0].partitions[0].records) == 3_000_000
            caller.calls.close()

    run(scenario())


@pytest.mark.parametrize(("spoken", "agreed"), [((0, 2), 2), ((1, 9), 4), ((5, 6), None)])
def test_highest_common_version_is_used(run, spoken, agreed):
    async def scenario():
        async with SmallServer() as server:
            caller = Caller(server.addresses["PLAINTEXT"])
            outcome = await caller.outcome(caller.heartbeat(1, versions=spoken))
            again = await caller.outcome(caller.heartbeat(1, versions=spoken))
            if agreed is None:
                assert outcome.kind is again.kind is FailureKind.UNSUPPORTED
                assert "API key 12 in versions 5-6" in outcome.text
            else:
                assert outcome.version == again.version == agreed
            caller.calls.close()

    run(scenario())


def test_node_that_looks_for_its_cluster_is_not_taken_for_an_old_release(run, monkeypatch):
    offered = [ApiVersion(key, *versions) for key, versions in OFFERED.items()]
    monkeypatch.setattr("support.broker.small_server.KNOWN", offered)

    async def scenario():
        async with SmallServer() as server:
            caller = Caller(server.addresses["PLAINTEXT"])
            assert (await caller.outcome(caller.heartbeat(1))).kind is FailureKind.UNREACHABLE
            caller.calls.close()

    run(scenario())


@pytest.mark.quick("asyncio")
def test_old_connection_that_only_refuses_calls_is_replaced(run, monkeypatch):
    """It sends nothing, so it would never notice that the other side has lost its power, and now offers more."""
    monkeypatch.setattr("tautolog.net.server.calls.VERSIONS_S", -1)

    async def scenario():
        async with SmallServer() as server:
            caller = Caller(server.addresses["PLAINTEXT"])
            await caller.outcome(caller.heartbeat(1))
            under_way = caller.heartbeat(2)
            caller.heartbeat(3, versions=(5, 6))
            assert isinstance(await caller.outcome(under_way), Answer)
            assert (await caller.outcome(caller.heartbeat(4, versions=(5, 6)))).kind is FailureKind.UNSUPPORTED
            await until(lambda: server.node.gone)
            assert isinstance(await caller.outcome(caller.heartbeat(5)), Answer)
            caller.calls.close()

    run(scenario())


def test_unknown_api_key_is_unsupported(run):
    async def scenario():
        async with SmallServer() as server:
            caller = Caller(server.addresses["PLAINTEXT"])
            outcome = await caller.outcome(caller.call(HeartbeatRequest(), key=52))
            assert outcome.kind is FailureKind.UNSUPPORTED
            caller.calls.close()

    run(scenario())


@pytest.mark.parametrize("host", ["/10.1.2.3", "/2001:db8::1"])
def test_forwarded_request_has_the_address_and_the_principal_of_its_client(run, host):
    async def scenario():
        async with SmallServer(listeners={CONTROLLERS: Limits()}) as server:
            caller = Caller(server.addresses[CONTROLLERS])
            client = Peer(77, host, principal="User:CN=a:b")
            answer = await caller.outcome(caller.heartbeat(5, versions=(2, 9), client=client))
            assert (answer.version, answer.message.error_code) == (4, 5)
            sender = server.node.senders[-1]
            assert (sender.host, sender.principal, sender.forwarder.host) == (host, "User:CN=a:b", "/127.0.0.1")
            await caller.outcome(caller.heartbeat(5, client=ITSELF))
            assert server.node.senders[-1] == sender.forwarder
            elsewhere = caller.call(HeartbeatRequest(group_id="elsewhere"), client=client)
            assert (await caller.outcome(elsewhere)).message is ErrorCode.NOT_CONTROLLER
            caller.calls.close()

    run(scenario())


def test_client_cannot_choose_a_principal_with_an_envelope(run):
    async def scenario():
        async with SmallServer() as server:
            caller = Caller(server.addresses["PLAINTEXT"])
            outcome = await caller.outcome(caller.heartbeat(5, client=Peer(77, "/10.1.2.3", principal="User:admin")))
            assert outcome.kind is FailureKind.RESET
            caller.calls.close()

    run(scenario())


def test_invalid_envelope_closes_the_connection(run):
    async def scenario():
        async with SmallServer(listeners={CONTROLLERS: Limits()}) as server:
            caller = Caller(server.addresses[CONTROLLERS])
            outcome = await caller.outcome(caller.call(EnvelopeRequest(b"no request"), key=ENVELOPE, versions=(0, 0)))
            assert outcome.kind is FailureKind.RESET
            assert not server.running.done()
            caller.calls.close()

    run(scenario())


@pytest.mark.quick("asyncio")
def test_refused_forwarded_request_gets_an_error_and_keeps_the_connection(run):
    async def scenario():
        async with SmallServer(listeners={CONTROLLERS: Limits()}) as server:
            caller, client = Caller(server.addresses[CONTROLLERS]), Peer(7, "/10.1.2.3")
            refused = caller.call(HeartbeatRequest(group_id="refused"), client=client)
            assert (await caller.outcome(caller.heartbeat(3, client=client))).message.error_code == 3
            assert caller.outcomes[refused].message is ErrorCode.UNKNOWN_SERVER_ERROR
            assert server.node.gone == []
            caller.calls.close()

    run(scenario())


@pytest.mark.quick("asyncio")
def test_warnings_about_peers_have_a_limit(run, monkeypatch):
    monkeypatch.setattr("tautolog.net.server.listener.WARNINGS", (3, 60_000))

    async def scenario():
        async with SmallServer() as server:
            caller = Caller(server.addresses["PLAINTEXT"])
            for _ in range(6):
                await caller.outcome(caller.call(HeartbeatRequest(group_id="refused")))
            assert ["logs no more warnings" in text for _, text in server.said] == [False, False, True]
            ((listener, _),) = server.server._listeners.values()
            listener._warn_again_ms = 0
            await caller.outcome(caller.call(HeartbeatRequest(group_id="refused")))
            assert server.said[-1][1].endswith("3 earlier warnings)")
            caller.calls.close()

    run(scenario())


@pytest.mark.quick("asyncio")
def test_call_that_cannot_be_sent_fails_alone(run):
    async def scenario():
        async with SmallServer(listeners={CONTROLLERS: Limits()}) as server:
            caller = Caller(server.addresses[CONTROLLERS])
            caller.calls.contain = Mock()
            invalid = caller.heartbeat(1 << 40)
            large = caller.call(EnvelopeRequest(bytes(17 << 20)), key=ENVELOPE, client=Peer(7, "/10.1.2.3"))
            assert (await caller.outcome(caller.heartbeat(3))).message.error_code == 3
            assert caller.outcomes[invalid].kind is FailureKind.UNSUPPORTED
            assert caller.outcomes[large].kind is FailureKind.TOO_LARGE
            assert (caller.calls.contain.call_count, server.node.gone) == (1, [])
            caller.calls.close()

    run(scenario())


@pytest.mark.quick("asyncio-net.server.answers.encode_response", "asyncio-protocol.repeats.decode_request")
@pytest.mark.parametrize("place", ["net.server.answers.encode_response", "protocol.repeats.decode_request"])
def test_bug_in_a_codec_ends_only_its_connection_and_is_logged_once(run, monkeypatch, place):
    async def scenario():
        async with SmallServer() as server:
            with monkeypatch.context() as patch:
                patch.setattr(f"tautolog.{place}", lambda *_: 1 // 0)
                caller = Caller(server.addresses["PLAINTEXT"])
                for _ in range(3):
                    assert (await caller.outcome(caller.heartbeat(1))).kind is FailureKind.RESET
            assert (await caller.outcome(caller.heartbeat(3))).message.error_code == 3
            assert (server.server.driver.contained, [level for level, _ in server.said]) == (3, ["error"])
            caller.calls.close()

    run(scenario())


@pytest.mark.quick("asyncio")
def test_idle_connections_make_room_for_a_node(run):
    async def scenario():
        async with SmallServer(listeners={CONTROLLERS: Limits(of_nodes=3)}) as server:
            caller = Caller(server.addresses[CONTROLLERS])
            await caller.outcome(caller.heartbeat(1))
            for _ in range(10):
                await server.client(CONTROLLERS)
            assert (await caller.outcome(caller.heartbeat(2, channel="new"))).message.error_code == 2
            await until(lambda: len(server.node.gone) == 9)
            assert server.node.senders[0] not in server.node.gone
            caller.calls.close()

    run(scenario())


def test_refused_connection_and_unknown_host(run):
    async def scenario():
        with bind("127.0.0.1", 0)[0] as socket:
            address = socket.getsockname()
        caller = Caller(address)
        assert (await caller.outcome(caller.heartbeat(1))).kind is FailureKind.REFUSED
        caller = Caller(("no..host", 9092))
        outcome = await caller.outcome(caller.heartbeat(1))
        assert outcome.kind is FailureKind.UNREACHABLE
        assert "no..host:9092" in outcome.text

    with no_exception_in_a_cycle():
        run(scenario())


def test_connection_that_the_kernel_accepts_for_an_ending_process(run):
    async def scenario():
        with bind("127.0.0.1", 0)[0] as socket:
            socket.listen()
            caller = Caller(socket.getsockname())
            call = caller.heartbeat(1)
            await until(lambda: select.select([socket], [], [], 0)[0])
        assert (await caller.outcome(call)).kind is FailureKind.RESET

    run(scenario())


def test_call_after_a_timeout_uses_a_new_connection(run):
    async def scenario():
        async with SmallServer() as server:
            server.node.later.add("one")
            caller = Caller(server.addresses["PLAINTEXT"])
            slow, behind = caller.heartbeat(1, timeout_ms=1), caller.heartbeat(2)
            caller.then[slow] = lambda: caller.heartbeat(
                3
            )  # made in the same step in which the caller learns of the failure
            assert (await caller.outcome(slow)).kind is FailureKind.TIMED_OUT
            assert (await caller.outcome(behind)).kind is FailureKind.RESET
            server.node.later.clear()
            server.answer_all()
            await until(lambda: server.node.gone or server.node.received)
            await caller.outcome(caller.heartbeat(4))
            assert caller.outcomes[3].message.error_code == 3
            caller.calls.close()

    run(scenario())


@pytest.mark.quick("asyncio")
def test_closing_drops_all_outcomes(run):
    async def scenario():
        async with SmallServer() as server:
            server.node.later.add("one")
            caller = Caller(server.addresses["PLAINTEXT"])
            caller.heartbeat(1)
            await until(lambda: server.node.waiting)
            caller.heartbeat(2, channel="connecting")
            caller.calls.close()
            server.answer_all()  # a client that has closed only its own side would still get this
            await server.round()
            await until(lambda: len(server.node.gone) >= 2)  # with the connection of that round
            assert not caller.outcomes

    run(scenario())


VERSIONS = b"".join(encode_response(API_VERSIONS, 0, 1, ApiVersionsResponse(api_keys=KNOWN)))
BAD_ANSWERS = {
    "no frame": (b"HTTP/1.1 400 Bad Request\r\n\r\n", "cannot be parsed"),
    "refused": (
        b"".join(encode_response(API_VERSIONS, 0, 1, ApiVersionsResponse(error_code=42))),
        "refused with error 42",
    ),
    "another request's": (
        VERSIONS + b"".join(encode_response(HEARTBEAT, 4, 7, HeartbeatResponse())),
        "belongs to request 7",
    ),
    "too many": (VERSIONS * 2, "belongs to"),
    "cut off": (VERSIONS + b"\0\0\0\5\0\0\0\2\0", "the frame ends"),
    "none": (b"", "closed"),
}


@pytest.mark.parametrize("name", BAD_ANSWERS)
def test_invalid_answer_closes_the_connection(run, name):
    data, reason = BAD_ANSWERS[name]

    async def serve(reader, writer):
        await reader.readexactly(4)
        writer.write(data)
        writer.close()

    async def scenario():
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            caller = Caller(server.sockets[0].getsockname())
            outcome = await caller.outcome(caller.heartbeat(1))
            assert outcome.kind is FailureKind.RESET
            assert reason in outcome.text

    run(scenario())


@pytest.mark.quick("asyncio")
def test_call_effect_of_a_node_is_executed(run):
    async def scenario():
        async with SmallServer() as one, SmallServer() as other:
            address = other.addresses["PLAINTEXT"]
            one.node.outbox.append(
                Call(5, address, "beats", HEARTBEAT, (0, 4), HeartbeatRequest(generation_id=8), 10_000)
            )
            client = await one.client()
            await client.receive(client.heartbeat(1))
            await until(lambda: one.node.outcomes)
            outcome = one.node.outcomes[5]
            assert type(outcome) is Answer
            assert outcome.message.error_code == 8

    run(scenario())


@pytest.mark.quick("asyncio-0-4-7")
@pytest.mark.parametrize(("pause_s", "logins", "answers"), [(3600, 2, 0), (0, 4, 7)])
def test_repeated_refusal_of_a_login_pauses_new_connections(run, monkeypatch, pause_s, logins, answers):
    monkeypatch.setattr("tautolog.net.server.calls.REFUSED_PAUSE_S", pause_s)
    monkeypatch.setattr("tautolog.net.server.calls.MOST_REFUSALS", 1)
    security = Mock(tls=None, login=Mock(side_effect=[*[LoginError("wrong password")] * 3, ()]))
    say = Mock()

    async def scenario():
        async with SmallServer() as server:
            caller = Caller(server.addresses["PLAINTEXT"], Secured(lambda: security, say))
            outcomes = [await caller.outcome(caller.heartbeat(1)) for _ in range(10)]
            caller.calls.close()
            assert bool(caller.calls.refusals) == (not answers)
            return [outcome.kind for outcome in outcomes if not isinstance(outcome, Answer)]

    assert run(scenario()) == [FailureKind.UNREACHABLE] * (10 - answers)
    assert (security.login.call_count, say.call_count) == (logins, 1)


@pytest.mark.quick("asyncio")
def test_peer_that_closes_each_connection_gets_a_pause(run, monkeypatch):
    monkeypatch.setattr("tautolog.net.server.calls.REFUSED_PAUSE_S", 3600)

    async def scenario():
        async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0) as server:
            caller = Caller(server.sockets[0].getsockname(), Secured(lambda: None, Mock()))
            return [await caller.outcome(caller.heartbeat(1)) for _ in range(13)]

    failures = run(scenario())
    assert [failure.kind for failure in failures] == [FailureKind.RESET] * 11 + [FailureKind.UNREACHABLE] * 2
    assert "keep failing" in str(failures[-1])


@pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])
def test_answers_of_any_size_arrive_whole_and_keep_their_bytes(run, monkeypatch, tls):
    context = secured = None
    if tls:
        authority, trusting = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        authority.issue_cert("127.0.0.1").configure_cert(context)
        authority.configure_trust(trusting)
        secured = Secured(lambda: Mock(tls=trusting, login=list), print)
    monkeypatch.setattr("tautolog.net.server.calls.TRUSTED_BYTES", 100_000)
    sent = [random.Random(size).randbytes(size) for size in (10, 65_500, 20, 99_000, 700_000, 30, 250_000)]

    async def serve(reader, writer):
        answers = [(API_VERSIONS, 0, ApiVersionsResponse(api_keys=KNOWN))]
        for records in sent:
            topic = FetchableTopicResponse("t", partitions=[PartitionData(records=records)])
            answers.append((FETCH, 12, FetchResponse(responses=[topic])))
        for number, (key, version, message) in enumerate(answers, 1):
            await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
            writer.write(b"".join(encode_response(key, version, number, message)))
        with contextlib.closing(writer), contextlib.suppress(OSError):
            await reader.read()

    async def scenario():
        async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context) as server:
            caller = Caller(server.sockets[0].getsockname(), secured)
            await caller.outcome([caller.call(FetchRequest(), key=FETCH, versions=(12, 12)) for _ in sent][-1])
            caller.calls.close()
            return [outcome.message.responses[0].partitions[0].records for outcome in caller.outcomes.values()]

    assert run(scenario()) == sent


class Resolver:
    """Replaces the system's resolver. A name in `names` has an address, fails with an error number, or hangs."""

    def __init__(self):
        self.names, self.asked, self.released = {}, Counter(), threading.Event()
        self._real = sockets.getaddrinfo

    def getaddrinfo(self, host, *arguments, **options):
        self.asked[host] += 1
        if self.names.get(host) == "hangs":
            self.released.wait()
        result = self.names.get(host, host)
        if isinstance(result, int):
            raise sockets.gaierror(result, "no address")
        return self._real(result, *arguments, **options | {"flags": sockets.AI_NUMERICHOST})


@pytest.fixture
def resolver(monkeypatch):
    resolver = Resolver()
    monkeypatch.setattr(sockets, "getaddrinfo", resolver.getaddrinfo)
    yield resolver
    resolver.released.set()


async def over_new_connection(caller, **how):
    return await caller.outcome(caller.heartbeat(1, channel=f"channel-{caller.made}", **how))


def test_hung_names_have_one_lookup_each_and_delay_no_other_name(run, resolver):
    dead = [f"dead-{number}" for number in range(40)]  # more than the threads of any event loop
    resolver.names = dict.fromkeys(dead, "hangs") | {"alive": "127.0.0.1"}

    async def scenario():
        async with SmallServer() as server:
            caller, port = Caller(None), server.addresses["PLAINTEXT"][1]
            resolver.asked.clear()
            for attempt in range(3):
                for name in dead:
                    caller.address = name, port + attempt
                    assert (await over_new_connection(caller, timeout_ms=1)).kind is FailureKind.TIMED_OUT
            caller.address = "alive", port
            assert isinstance(await over_new_connection(caller), Answer)
            await until(lambda: len(resolver.asked) > len(dead))
            caller.calls.close()

    run(scenario())
    assert resolver.asked == dict.fromkeys([*dead, "alive"], 1)


@pytest.mark.parametrize(
    ("failure", "is_reached"),
    [("hangs", True), (sockets.EAI_AGAIN, True), (sockets.EAI_FAIL, True), (sockets.EAI_NONAME, False)],
)
def test_last_address_serves_until_the_name_is_deleted(run, resolver, monkeypatch, failure, is_reached):
    monkeypatch.setattr("tautolog.net.server.calls.LOOKUP_S", 0.01 if failure == "hangs" else 60)

    async def scenario():
        async with SmallServer() as server:
            caller = Caller(("node", server.addresses["PLAINTEXT"][1]))
            resolver.names["node"] = "127.0.0.1"
            assert isinstance(await over_new_connection(caller), Answer)
            resolver.names["node"] = failure
            assert isinstance(await over_new_connection(caller), Answer) is is_reached
            resolver.names["node"] = sockets.EAI_AGAIN
            assert isinstance(await over_new_connection(caller), Answer) is is_reached
            caller.calls.close()

    with no_exception_in_a_cycle():
        run(scenario())


def test_lookup_that_outlasts_its_call_gives_the_new_address_to_later_calls(run, resolver, monkeypatch):
    monkeypatch.setattr("tautolog.net.server.calls.LOOKUP_S", 0.01)

    async def scenario():
        calls = Calls(Mock())
        resolver.names["node"] = "127.0.0.2"
        assert await calls.addresses("node") == ["127.0.0.2"]
        resolver.names["node"] = "hangs"
        assert await calls.addresses("node") == ["127.0.0.2"]
        await until(lambda: resolver.asked["node"] == 2)
        resolver.names["node"] = "127.0.0.3"
        resolver.released.set()
        while await calls.addresses("node") != ["127.0.0.3"]:  # noqa: ASYNC110  # nothing announces the result
            await asyncio.sleep(0.01)
        calls.close()

    run(scenario())


@pytest.mark.parametrize("failure", ["hangs", sockets.EAI_AGAIN])
@pytest.mark.parametrize("has_moved", [True, False])
def test_connection_to_an_old_address_ends_if_the_name_has_moved(run, resolver, monkeypatch, failure, has_moved):
    """Docker gives the address of a stopped container to the next one, which may be another node."""
    # The clock of uvloop counts milliseconds, so with 0 an address could still be fresh.
    for name, seconds in {"LOOKUP_S": 0.01, "FRESH_S": -1, "RECHECK_S": 0.01}.items():
        monkeypatch.setattr(f"tautolog.net.server.calls.{name}", seconds)

    async def scenario():
        async with SmallServer() as server:
            caller = Caller(("node", server.addresses["PLAINTEXT"][1]))
            resolver.names["node"] = "127.0.0.1"
            await caller.calls.addresses("node")
            resolver.names["node"] = failure
            tasks = asyncio.all_tasks()
            assert isinstance(await caller.outcome(caller.heartbeat(1)), Answer)
            caller.calls.ended = ended = Mock(wraps=caller.calls.ended)
            resolver.names["node"] = "127.0.0.2" if has_moved else "127.0.0.1"
            resolver.released.set()
            await until(lambda: asyncio.all_tasks() <= tasks)
            assert ended.called is has_moved
            caller.calls.close()

    with no_exception_in_a_cycle():
        run(scenario())


def test_call_after_a_timeout_tries_the_next_address_first(run, monkeypatch):
    def getaddrinfo(*_, **__):
        return [(sockets.AF_INET, sockets.SOCK_STREAM, 0, "", (address, 0)) for address in ("127.0.0.2", "127.0.0.1")]

    async def scenario():
        async with SmallServer() as server:
            loop, tried = asyncio.get_running_loop(), []
            connect = loop.create_connection

            async def create_connection(factory, address, port):
                tried.append(address)
                return await (loop.create_future() if address == "127.0.0.2" else connect(factory, address, port))

            monkeypatch.setattr(sockets, "getaddrinfo", getaddrinfo)
            loop.create_connection = create_connection
            caller = Caller(("node", server.addresses["PLAINTEXT"][1]))
            while not tried:
                assert (await over_new_connection(caller, timeout_ms=20)).kind is FailureKind.TIMED_OUT
            assert isinstance(await over_new_connection(caller), Answer)
            assert tried == ["127.0.0.2", "127.0.0.1"]
            caller.calls.close()

    run(scenario())


@pytest.mark.quick("asyncio-errors0-FailureKind.REFUSED")
@pytest.mark.parametrize(
    ("errors", "kind"),
    [
        ([errno.ECONNREFUSED, errno.ENETUNREACH], FailureKind.REFUSED),
        ([errno.ECONNREFUSED, errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT, errno.EHOSTUNREACH], FailureKind.REFUSED),
        ([errno.ECONNREFUSED, errno.ETIMEDOUT, errno.ENETUNREACH], FailureKind.UNREACHABLE),
        ([errno.ECONNREFUSED, errno.ECONNRESET], FailureKind.RESET),
        ([errno.ENETUNREACH, errno.EADDRNOTAVAIL], FailureKind.UNREACHABLE),
    ],
)
def test_refusal_shows_the_end_of_a_node_unless_it_may_be_behind_another_address(run, monkeypatch, errors, kind):
    async def outcome(order):
        addresses = {f"127.0.0.{place}": number for place, number in enumerate(order, 1)}

        async def create_connection(_factory, address, _port):
            raise OSError(addresses[address], "cannot connect")

        entries = [(sockets.AF_INET, sockets.SOCK_STREAM, 0, "", (address, 0)) for address in addresses]
        monkeypatch.setattr(sockets, "getaddrinfo", lambda *_, **__: entries)
        asyncio.get_running_loop().create_connection = create_connection
        caller = Caller(("node", 1))
        kinds = {(await over_new_connection(caller)).kind for _ in range(2)}  # the first call changes the order
        caller.calls.close()
        return kinds

    for order in permutations(errors):
        assert run(outcome(order)) == {kind}, order


def test_ip_address_needs_no_lookup(run, resolver):
    async def scenario():
        return [await Calls(Mock()).addresses(host) for host in ("127.0.0.1", "fe80::1%eth0")]

    assert run(scenario()) == [["127.0.0.1"], ["fe80::1%eth0"]]
    assert not resolver.asked
