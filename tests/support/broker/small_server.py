"""The real server with a test double for the broker and one for the disk."""

import asyncio
import threading
from functools import partial
from types import SimpleNamespace

from tautolog.common.binding import bind
from tautolog.core.runtime.node import Durable, Left, Ready, Reply, Report
from tautolog.core.runtime.ports import Instant
from tautolog.net import clock
from tautolog.net.server.listener import Limits
from tautolog.net.server.node import Fsync
from tautolog.net.server.server import Endpoint, Server
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.errors import ErrorCode, ProtocolError
from tautolog.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse
from tautolog.protocol.messages.fetch import FetchableTopicResponse, FetchResponse, PartitionData
from tautolog.protocol.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from tautolog.protocol.messages.produce import ProduceResponse

PRODUCE, FETCH, HEARTBEAT, API_VERSIONS = 0, 1, 12, 18
ENVELOPE = 58
KNOWN = [
    ApiVersion(PRODUCE, 3, 9),
    ApiVersion(FETCH, 4, 18),
    ApiVersion(HEARTBEAT, 0, 4),
    ApiVersion(API_VERSIONS, 0, 4),
    ApiVersion(ENVELOPE, 0, 0),
]


class Disk:
    """Stores the paths with unsynced writes. A sync waits until `open` is set, unless its folder is `quick`, and fails with `error`."""

    def __init__(self):
        self.unsynced = []
        self.syncs = []
        self.open = threading.Event()
        self.open.set()
        self.quick = set()
        self.error = None
        self.closed = False

    @property
    def dirty(self):
        return bool(self.unsynced)

    def dirty_in(self, folder):
        return any(path.startswith(folder) for path in self.unsynced)

    def dirty_outside(self, folder):
        return not all(path.startswith(folder) for path in self.unsynced)

    def write(self, path):
        self.unsynced.append(path)

    def begin_sync(self, folder="", *, without=None):
        self.syncs.append(folder)
        covered = [path for path in self.unsynced if path.startswith(folder) and path.split("/")[0] != without]
        self.unsynced = [path for path in self.unsynced if path not in covered]
        return SimpleNamespace(run=partial(self.run, folder))

    def run(self, folder):
        assert folder in self.quick or self.open.wait(20)
        if self.error is not None:
            raise self.error

    def end_sync(self, _sync):
        return True

    def close(self):
        self.closed = True


class SmallNode:
    """Answers requests at once; for clients in `later`, at its next timer. Each Produce writes to the disk.

    `actions` are run in its next step. `after` is the sync that its answers wait for.
    """

    def __init__(self, disk):
        self.disk = disk
        self.outbox = []
        self.received = []
        self.senders = []
        self.passed = 0
        self.actions = []
        self.after = Durable.DATA
        self.waiting = []
        self.gone = []
        self.later = set()
        self.due = None
        self.durable_marks = []
        self.outcomes = {}
        self.life = []

    def start(self, _now):
        self.life.append("started")
        self.outbox.append(Ready())

    def receive(self, _now, sender, request):
        for action in self.actions:
            action()
        self.actions.clear()
        if request.client_id == "passing":
            self.passed += 1
            self.outbox.append(Reply(request.token, None))
            return
        self.senders.append(sender)
        self.received.append((sender.listener, request.key, request.body))
        if request.key == PRODUCE:
            self.disk.write("orders-0/log")
        if request.client_id in self.later and request.key != API_VERSIONS:
            self.waiting.append(request)
        else:
            self.outbox.append(Reply(request.token, self.answer(request), self.after))

    def answer(self, request):
        if request.key == API_VERSIONS:
            return ApiVersionsResponse(api_keys=list(KNOWN))
        if request.key == FETCH:
            data = PartitionData(records=bytes(request.body.max_bytes))
            return FetchResponse(responses=[FetchableTopicResponse(partitions=[data])])
        if request.key == PRODUCE:
            return None if request.body.acks == 0 else ProduceResponse()
        if request.body.group_id == "broken":
            raise ZeroDivisionError
        if request.body.group_id == "refused":
            raise ProtocolError("not like this")
        if request.body.group_id == "elsewhere":
            return ErrorCode.NOT_CONTROLLER
        return HeartbeatResponse(error_code=request.body.generation_id)

    def wake(self, _now):
        self.due = None
        self.outbox += [Reply(request.token, self.answer(request)) for request in self.waiting]
        self.outbox.append(Report("info", "woken"))
        self.waiting.clear()

    def next_wake(self):
        return self.due

    def disconnected(self, _now, sender):
        self.gone.append(sender)

    def durable(self, _now, mark):
        self.durable_marks.append(mark)

    def answered(self, _now, number, outcome):
        assert number not in self.outcomes, "a call has one outcome"
        self.outcomes[number] = outcome

    def leave(self, _now):
        self.outbox.append(Left())

    def stop(self, _now):
        self.life.append("stopped")


class SmallServer:
    """`async with SmallServer(folder) as server`: listens on free ports, one for each name in `listeners`."""

    def __init__(self, *, fsync=Fsync.NEVER, listeners=None):
        self.said = []
        self.disk = Disk()
        self.node = SmallNode(self.disk)
        self.later_ms = 0
        self.fsync = fsync
        self.listeners = listeners or {"PLAINTEXT": Limits()}
        self.addresses = {}
        self.clients = []

    async def __aenter__(self):
        endpoints = []
        for name, limits in self.listeners.items():
            socket = bind("127.0.0.1", 0)[0]
            self.addresses[name] = socket.getsockname()
            endpoints.append(Endpoint(name, self._accept(socket), limits))
        self.server = Server(
            self.node, self.disk, endpoints, fsync=self.fsync, fsync_interval_ms=5, now=self.now, say=self.say
        )
        ready = asyncio.Event()
        self.running = asyncio.create_task(self.server.run(ready.set))
        accepting = asyncio.ensure_future(ready.wait())
        await asyncio.wait({accepting, self.running}, return_when=asyncio.FIRST_COMPLETED)
        accepting.cancel()
        return self

    def now(self):
        """The time of the machine plus `later_ms`."""
        monotonic_ms, wall_ms = clock.now()
        return Instant(monotonic_ms + self.later_ms, wall_ms)

    def say(self, level, text):
        self.said.append((level, text))

    def _accept(self, socket):
        return lambda connection: asyncio.get_running_loop().create_server(connection, sock=socket)

    async def __aexit__(self, *_):
        for client in self.clients:
            client.writer.close()
        self.disk.open.set()
        await self.stop()

    async def stop(self):
        """Stop the server. Return the error that ended it, or None."""
        self.server.stop()
        return await self.running

    async def client(self, listener="PLAINTEXT"):
        client = Client(*await asyncio.open_connection(*self.addresses[listener]))
        self.clients.append(client)
        return client

    def answer_all(self):
        """Make the node answer the waiting requests with its next request."""
        self.node.due = 0

    async def round(self):
        """Send a request on a new connection and wait for its answer. All earlier requests have arrived then, too."""
        client = await self.client()
        client.heartbeat(0, "passing")
        passed = self.node.passed
        await until(lambda: self.node.passed > passed)
        client.writer.close()

    async def served(self):
        """Wait until all sent requests have arrived that the server reads. Return the API keys of the requests at the node."""
        before = -1
        while before != len(self.node.received):
            before = len(self.node.received)
            await self.round()
        return [key for _, key, _ in self.node.received]


async def until(condition):
    """Run the event loop until `condition()` holds."""
    async with asyncio.timeout(20):
        while not condition():  # noqa: ASYNC110  # there is no event for it
            await asyncio.sleep(0)


class Client:
    """Sends and receives frames."""

    def __init__(self, reader, writer):
        self.reader = reader
        self.writer = writer
        self.sent = 0

    def send(self, key, version, body, name=None):
        self.sent += 1
        self.writer.writelines(encode_request(key, version, self.sent, name, body))
        return key, version, self.sent

    def heartbeat(self, number, name=None, group="g"):
        return self.send(HEARTBEAT, 4, HeartbeatRequest(group_id=group, generation_id=number), name)

    async def receive(self, sent):
        key, version, correlation_id = sent
        size = int.from_bytes(await self.reader.readexactly(4), "big")
        answered, message = decode_response(key, version, await self.reader.readexactly(size))
        assert answered == correlation_id
        return message
