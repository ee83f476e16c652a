"""The host that `world.schema_registry()` returns. It keeps its schemas when it is killed, as a real registry keeps them in Kafka."""

from __future__ import annotations

import asyncio
import contextlib
from http.client import HTTPException, parse_headers
from io import BytesIO
from typing import Final

from tautolog.registry.api import body_size
from tautolog.sim.world import World
from tautolog.testing.schema_registry.registry import SchemaRegistry
from tautolog.testing.simulation.hosts import Host
from tautolog.testing.simulation.runtime.program import ProgramProcess
from tautolog.testing.simulation.runtime.threads import interruptions, running

NAME: Final = "schema-registry"
PORT: Final = 8081


class SimulatedRegistry(Host, SchemaRegistry):
    """A schema registry that faults strike like any other host."""

    def __init__(self, world: World, compatibility: str | None) -> None:
        Host.__init__(self, world, NAME)
        SchemaRegistry.__init__(self, compatibility)
        self.url = f"http://{NAME}:{PORT}"
        world.add(ProgramProcess(world.machine(NAME), NAME, self._serve))

    def _atomic(self) -> contextlib.AbstractContextManager[None]:
        """A thread that cannot be interrupted needs no lock, and may wait for protoc while the simulated time stands still."""
        return contextlib.nullcontext() if running.thread is None else interruptions(allowed=False)

    async def _serve(self) -> None:
        async with await asyncio.start_server(self._accept, port=PORT) as server:
            await server.serve_forever()

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one request. A peer that does not send a whole request of HTTP gets no response."""
        with contextlib.closing(writer):
            try:
                head = BytesIO(await reader.readuntil(b"\r\n\r\n"))
                method, target, _ = head.readline().decode("latin-1").split()
                headers = parse_headers(head)
                size = body_size(headers["Content-Length"], headers["Transfer-Encoding"])
                body = None if size is None else await reader.readexactly(size)
            except (OSError, EOFError, ValueError, HTTPException, asyncio.LimitOverrunError):
                return
            response = self._respond(method, target, body)
            lines = [f"HTTP/1.1 {response.status}", *map(": ".join, response.headers), "Connection: close", "", ""]
            writer.write("\r\n".join(lines).encode() + response.body)
