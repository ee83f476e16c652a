"""Redis in the simulation: the engine of fakeredis behind a simulated server socket.

A killed Redis keeps its data, as with `appendonly yes` and `appendfsync always`. It loses its connections, subscriptions and cached
scripts. With `keeps_data=False` it starts empty, as a cache does.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from typing import Any, Final

from fakeredis import FakeServer
from fakeredis._clients._tcp_server import encode_reply
from fakeredis._commands import command
from fakeredis._msgs import FLAG_NO_SCRIPT
from fakeredis._socket._async import AsyncFakeSocket
from fakeredis.commands_mixins import scripting_mixin
from redis.asyncio import Redis as AsyncRedis

PORT: Final = 6379
VERSION: Final = (7, 4)
INFO: Final = (
    b"redis_version:7.4.0\r\nredis_mode:standalone\r\nrole:master\r\nloading:0\r\nmaxmemory_policy:noeviction\r\n"
)
_from_lua: Final = scripting_mixin._cjson_lua_to_python  # noqa: SLF001  # replaced below


def _as_redis_does(value: Any) -> Any:
    """Convert a Lua value for JSON. Redis writes an empty table as `{}`, but fakeredis as `[]`."""
    found = _from_lua(value)
    return {} if found == [] else found


scripting_mixin._cjson_lua_to_python = _as_redis_does  # type: ignore[assignment]  # noqa: SLF001  # it has no setting for this


class _Session(AsyncFakeSocket):
    """The engine's side of one connection. Its hash does not depend on its address, because the engine has sessions in sets."""

    _numbers = itertools.count()

    def __init__(self, *args: Any, **options: Any) -> None:
        self._number = next(self._numbers)
        super().__init__(*args, **options)

    @command(fixed=(), repeat=(bytes,), flags=FLAG_NO_SCRIPT)
    def info(self, *_sections: bytes) -> bytes:
        """The facts that clients look at. fakeredis does not have this command."""
        return INFO

    def __hash__(self) -> int:
        return self._number

    def __eq__(self, other: object) -> bool:
        return self is other


class RedisServer:
    """The data of a Redis server. `serve` is its program."""

    def __init__(self, *, keeps_data: bool) -> None:
        self._keeps_data = keeps_data
        self._engine = FakeServer(version=VERSION)

    async def serve(self) -> None:
        """Accept connections until the process is killed."""
        if self._keeps_data:
            for session in list(self._engine.sockets):
                session.close()
            self._engine.script_cache.clear()
        else:
            self._engine = FakeServer(version=VERSION)
        async with await asyncio.start_server(self._accept, port=PORT) as server:
            await server.serve_forever()

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        info = {"laddr": writer.get_extra_info("sockname"), "addr": writer.get_extra_info("peername"), "fd": 8}
        session = _Session(self._engine, 0, lua_modules=None, client_class=AsyncRedis, client_info=info)

        async def answer() -> None:
            while True:
                reply = await session.responses.get()
                writer.write(encode_reply(reply, session._client_info.protocol_version))  # noqa: SLF001  # as fakeredis's own server
                await writer.drain()

        answering = asyncio.create_task(answer())
        try:
            with contextlib.suppress(ConnectionError):
                while data := await reader.read(65_536):
                    session.sendall(data)
        finally:
            answering.cancel()
            session.close()
            writer.close()
