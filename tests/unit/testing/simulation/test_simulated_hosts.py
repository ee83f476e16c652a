"""Programs on simulated hosts: when they start again."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import sys

import pytest

from tautolog.sim.choices import Seeded
from tautolog.sim.faults import Fault, apply
from tautolog.sim.world import World
from tautolog.testing.simulation.hosts import Host
from tautolog.testing.simulation.runtime.pinning import pinned


@pytest.fixture
def world():
    with World(Seeded(1)) as world:
        yield world


async def until_stopped(seconds=0):
    """Handle SIGTERM as a service does: end a little later."""
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    await stopping.wait()
    await asyncio.sleep(seconds)


@pytest.mark.parametrize("stops_after", [0, 2], ids=["before the fault ends", "after the fault ends"])
def test_program_that_a_fault_stopped_starts_again(world, stops_after):
    host = Host(world, "service").run(lambda: until_stopped(stops_after))
    world.run_for(100)
    apply(world, Fault(100, "stop", ("service",), for_ms=1000))
    world.run_for(3000)
    assert host.is_running
    assert host.process.runs == 2


def test_program_that_ended_by_itself_is_not_started_by_a_fault(world):
    host = Host(world, "service").run(lambda: asyncio.sleep(1))
    world.run_for(2000)
    for kind in ("stop", "kill", "power-off"):
        apply(world, Fault(2000, kind, ("service",), for_ms=1000))
        world.run_for(3000)
    assert not host.is_running
    assert host.process.runs == 1
    host.restart()
    world.run_for(500)
    assert host.is_running, "the test itself can start it again"


def test_result_of_a_stopped_program_is_returned(world):
    results = []

    async def main():
        host = Host(world, "service").run(until_stopped)
        await asyncio.sleep(1)
        host.stop()
        results.append(await host.result())

    world.add_application("test", lambda _: main()).start()
    world.run_for(2000)
    assert results == [None]


def test_each_run_of_a_program_has_its_own_name():
    names = []

    async def main():
        names.append((socket.gethostname(), os.getpid()))
        raise OSError("the program starts again")

    world = World(Seeded(1))
    with pinned(world):
        Host(world, "service").run(main)
        world.run_for(1500)
    assert names == [("service", 5_000_001), ("service", 5_000_002)]
    assert os.getpid() < 5_000_000


def test_closed_connections_are_forgotten(world):
    async def serve():
        async with await asyncio.get_running_loop().create_server(asyncio.Protocol, port=80) as server:
            await server.serve_forever()

    async def call():
        for _ in range(200):
            _, writer = await asyncio.open_connection("server", 80)
            writer.close()
            await asyncio.sleep(0.01)

    Host(world, "server").run(serve)
    client = Host(world, "client").run(call)
    world.run_for(10_000)
    assert client.process.has_finished
    assert not world.network.between("client", "server")
    assert len(world.network.connections) <= 65


@pytest.mark.parametrize("in_callback", [False, True])
@pytest.mark.parametrize(("code", "runs"), [(0, 1), (1, 3)])
def test_exit_ends_only_the_program(world, in_callback, code, runs):
    ends = []

    async def program():
        try:
            if not in_callback:
                sys.exit(code)
            asyncio.get_running_loop().call_soon(sys.exit, code)
            await asyncio.Event().wait()
        finally:
            ends.append(code)

    Host(world, "service").run(program)
    world.run_for(2500)
    assert len(ends) == runs


def test_program_starts_again_after_an_error_before_its_coroutine(world):
    host = Host(world, "service").run(lambda: asyncio.sleep(1 / 0))
    world.run_for(2500)
    assert host.process.runs == 3
