"""The host that `world.redis()` returns."""

from __future__ import annotations

from tautolog.sim.world import World
from tautolog.testing.simulation.hosts import Host
from tautolog.testing.simulation.runtime.program import ProgramProcess
from tautolog.testing.simulation.runtime.redis import PORT, RedisServer


class Redis(Host):
    """A Redis server. `url` is for `redis.asyncio.from_url`."""

    def __init__(self, world: World, name: str, *, keeps_data: bool) -> None:
        super().__init__(world, name)
        self.url = f"redis://{name}:{PORT}/0"
        world.add(ProgramProcess(world.machine(name), name, RedisServer(keeps_data=keeps_data).serve))
