"""The table of faults: how each kind begins and ends in a world, and what its `amount` means.

A fault is data: time, kind, target, amount and duration. So the faults of a run are a plan that can be saved, edited and
replayed. Other modules create the plan. `tautolog.sim.triggers` decides when and where a fault with an event or a role strikes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from signal import SIGTERM
from typing import Any, Final, NamedTuple, TypeAlias

import attrs

from tautolog.common.fault_names import FaultNames
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.quorum.records import VoterEndpoint
from tautolog.core.quorum.voter_changes import add_voter, remove_voter
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.core.runtime.ports import READ_ATTEMPTS, StorageError
from tautolog.sim import damage, directories
from tautolog.sim.disk import Operation
from tautolog.sim.disk_faults import DiskFault
from tautolog.sim.machine import Machine
from tautolog.sim.network import Link
from tautolog.sim.object_store import StoreTrouble
from tautolog.sim.process import Process, State
from tautolog.sim.resolver import NameTrouble
from tautolog.sim.scheduler import MILLISECOND
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World

OPTIONAL: Final = {"on": "", "skip": 0, "delay_us": 0, "lasting": False, "repairable": False}
"""The fields that a plan has only if they differ from these values. So the checksums of plans without them stay the same."""
DNS: Final = ("dns-slow", "dns-down")
LASTING: Final = ("kill", "power-off", "cut", "cut-one-way", "cut-off", *DNS)
"""The kinds of faults that can last."""
_COORDINATORS: Final = ("groups", "transactions", "share_coordinator")
_OWN_LOGS: Final = (OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC, "dlq.*")
"""The topics that the brokers write themselves."""
_FIRST_DISK_OF_A_CLONE: Final = 128
"""The id of a directory has the number of its disk, so a clone counts from another one than its original."""
_DAY_MS: Final = 86_400_000


@attrs.frozen
class Fault:
    """One entry of a plan. `target` names a machine or a role, or two of them for a fault of their links."""

    at_ms: int
    kind: str
    target: tuple[str, ...]
    for_ms: int = 0
    amount: int = 0
    on: str = ""
    """The event for which the fault waits from `at_ms` on (`tautolog.sim.events`). Without one, `at_ms` triggers it."""
    skip: int = 0
    """How often the event happens before it triggers the fault."""
    delay_us: int = 0
    """The time from the trigger to the fault."""
    lasting: bool = False
    """Whether the fault has no end. Then `for_ms` means nothing."""
    repairable: bool = False
    """Whether bit rot or a misdirected write damages only what the broker guarantees to notice (`tautolog.sim.damage`)."""

    def as_json(self) -> dict[str, Any]:
        """The fields, in the form that plans and histories use."""
        return {
            "at_ms": self.at_ms,
            "kind": self.kind,
            "target": list(self.target),
            "for_ms": self.for_ms,
            "amount": self.amount,
            **{name: getattr(self, name) for name, default in OPTIONAL.items() if getattr(self, name) != default},
        }

    def __str__(self) -> str:
        """One line for the user."""
        amount = f", amount {self.amount}" if FAULTS[self.kind].amounts != (0, 0) else ""
        amount += ", repairable" if self.repairable else ""
        length = "    good" if self.lasting else f"{self.for_ms / 1000:6.3f} s"
        event = f", on {self.on}" + (f" number {self.skip + 1}" if self.skip else "") if self.on else ""
        delay = f", {self.delay_us / 1000:g} ms later" if self.delay_us else ""
        return f"at {self.at_ms / 1000:7.3f} s for {length}  {self.kind}: {' and '.join(self.target)}{amount}{event}{delay}"


Act: TypeAlias = Callable[[World, Fault], None]


class Kind(NamedTuple):
    """A kind of fault. `amounts` and `lasts_ms` are the smallest and the largest sensible amount and duration."""

    name: str
    layer: str
    text: str
    begin: Act
    end: Act
    amounts: tuple[int, int] = (0, 0)
    lasts_ms: tuple[int, int] = (100, 6000)

    @property
    def targets(self) -> int:
        """The number of machines that a fault of this kind names."""
        return 2 if self.layer == "network" and self.name != "cut-off" else 1


def apply(world: World, fault: Fault) -> Callable[[], None]:
    """Begin a fault of machines now, and end it after `for_ms`. Return a function that ends it earlier, or that ends a lasting one."""
    kind = FAULTS[fault.kind]
    kind.begin(world, fault)
    ended = False

    def end(_: None = None) -> None:
        nonlocal ended
        if not ended:
            ended = True
            if fault.lasting:
                _keep(world, fault, stays=False)
            kind.end(world, fault)

    if fault.lasting:
        _keep(world, fault, stays=True)
    else:
        world.scheduler.after(fault.for_ms * MILLISECOND, end)
    return end


def _keep(world: World, fault: Fault, *, stays: bool) -> None:
    """Decide whether the end of another fault on the same target can undo this one."""
    host, network = fault.target[0], world.network
    if fault.kind in DNS:
        return  # each one ends only itself
    if FAULTS[fault.kind].layer == "process":
        for process in world.processes.values():
            if host in {process.name, process.host}:
                process.stays_down = stays
        return
    if fault.kind == "cut-off":
        links = [link for link in network.links() if host in {link.source, link.target}]
        if stays:
            network.unreachable[host] = None  # also for clients that come later
        else:
            network.unreachable.pop(host, None)
    else:
        links = list(_pair(world, fault)[: 2 if fault.kind == "cut" else 1])
    for link in links:
        link.stays_cut = stays and link.cut


def _nothing(world: World, fault: Fault) -> None:
    """There is nothing to undo."""


# network


def _pair(world: World, fault: Fault) -> tuple[Link, Link]:
    one, other = fault.target
    return world.network.link(one, other), world.network.link(other, one)


def _set_links(**values: Callable[[int], int]) -> Act:
    def act(world: World, fault: Fault) -> None:
        for link in _pair(world, fault):
            for name, value in values.items():
                setattr(link, name, value(fault.amount))

    return act


def _latency(world: World, fault: Fault) -> None:
    for link in _pair(world, fault):
        link.latency_ns += fault.amount * MILLISECOND
        link.jitter_ns += fault.amount * MILLISECOND


def _end_latency(world: World, fault: Fault) -> None:
    for link in _pair(world, fault):
        link.latency_ns -= fault.amount * MILLISECOND
        link.jitter_ns -= fault.amount * MILLISECOND


def _cut(world: World, fault: Fault) -> None:
    world.network.cut(*fault.target)


def _cut_one_way(world: World, fault: Fault) -> None:
    world.network.cut(*fault.target, both_ways=False)


def _heal(world: World, fault: Fault) -> None:
    world.network.heal(fault.target[0], fault.target[1])


def _cut_off(world: World, fault: Fault) -> None:
    world.isolate(fault.target[0])


def _rejoin(world: World, fault: Fault) -> None:
    world.rejoin(fault.target[0])


def _clog(world: World, fault: Fault) -> None:
    world.network.clog(fault.target[0], fault.target[1], fault.for_ms * MILLISECOND)


def _stall(world: World, fault: Fault) -> None:
    world.network.stall(fault.target[0], fault.target[1], max(1, fault.amount))


def _end_stall(world: World, fault: Fault) -> None:
    world.network.unblock(fault.target[0], fault.target[1])


def _reset(world: World, fault: Fault) -> None:
    for connection in world.network.between(*fault.target):
        connection.reset()


# processes and machines: a fault names one of them; a machine's fault that names a process applies to the machine of the process


def _process(world: World, fault: Fault) -> Process:
    return world.processes[fault.target[0]]


def _machine(world: World, fault: Fault) -> Machine:
    name = fault.target[0]
    return world.processes[name].machine if name in world.processes else world.machines[name]


def _kill(world: World, fault: Fault) -> None:
    _process(world, fault).kill()


def _stop(world: World, fault: Fault) -> None:
    process = _process(world, fault)
    if isinstance(process, ServerProcess):
        process.stop()
    else:
        process.signal(SIGTERM)


def _start(world: World, fault: Fault) -> None:
    process = _process(world, fault)
    process.resume()
    process.start()


def _pause(world: World, fault: Fault) -> None:
    _process(world, fault).pause()


def _resume(world: World, fault: Fault) -> None:
    _process(world, fault).resume()


def _power_off(world: World, fault: Fault) -> None:
    _machine(world, fault).power_off()


def _power_on(world: World, fault: Fault) -> None:
    if fault.target[0] in world.processes and _process(world, fault).stays_down:
        return
    _machine(world, fault).power_on()
    if fault.target[0] in world.processes:
        _start(world, fault)


def _wipe(world: World, fault: Fault) -> None:
    machine = _machine(world, fault)
    machine.power_off()
    machine.disk.wipe()


# the cluster


def _controllers(world: World) -> Iterator[Quorum]:
    """The running nodes that take themselves for the leader of the quorum."""
    for process in world.processes.values():
        quorum = getattr(process.node, "quorum", None) if isinstance(process, ServerProcess) else None
        if quorum is not None and quorum.leader_id == quorum.node_id and process.state is State.RUNNING:
            yield quorum


def _remove_voter(world: World, fault: Fault) -> None:
    """An administrator sends RemoveRaftVoter to the controller. The controller sends the change with its next step."""
    for quorum in _controllers(world):
        for voter in quorum.voters:
            if voter.endpoints[0].host == fault.target[0]:
                with suppress(StorageError):  # the administrator gets an error
                    remove_voter(quorum, None, voter.voter_id, voter.voter_directory_id)


def _add_voter(world: World, fault: Fault) -> None:
    """An administrator sends AddRaftVoter to the controller, with the disk that the node has now."""
    process = world.processes.get(fault.target[0])
    joining = getattr(process.node, "quorum", None) if isinstance(process, ServerProcess) else None
    if joining is not None and isinstance(process, ServerProcess):
        endpoint = VoterEndpoint(CONTROLLERS, process.host, process.listeners[CONTROLLERS])
        for quorum in _controllers(world):
            with suppress(StorageError):
                add_voter(quorum, None, joining.node_id, joining.directory_id, [endpoint])


def _reload(world: World, fault: Fault) -> None:
    """The broker does this after an exception in a coordinator."""
    process = world.processes.get(fault.target[0])
    if isinstance(process, ServerProcess) and process.is_serving and process.server is not None:
        node = process.node
        coordinator = getattr(node, _COORDINATORS[fault.amount % len(_COORDINATORS)], None)
        if coordinator is not None:
            process.loop.call_soon(process.server.driver.step, lambda _: node.after(0, coordinator.reload))


def _dns(*, fails: bool) -> tuple[Act, Act]:
    def trouble(world: World, fault: Fault) -> NameTrouble:
        return NameTrouble(_machine(world, fault).host, max(fault.amount, 0), fails)

    return (
        lambda world, fault: world.name_troubles.append(trouble(world, fault)),
        lambda world, fault: world.name_troubles.remove(trouble(world, fault)),
    )


# clocks


def _drift(world: World, fault: Fault) -> None:
    _machine(world, fault).drift(fault.amount)


def _end_drift(world: World, fault: Fault) -> None:
    _machine(world, fault).drift(0)


def _step_clock(world: World, fault: Fault) -> None:
    _machine(world, fault).clock.step(fault.amount)


def _end_jump(world: World, fault: Fault) -> None:
    _machine(world, fault).clock.step(-fault.amount)


# data directories: mistakes of operators, which no guarantee of Apache Kafka covers


def _copy(world: World, fault: Fault) -> None:
    machine = _machine(world, fault)
    machine.copies.append(machine.disk.directory(durable=bool(fault.amount % 2)))


def _restore(world: World, fault: Fault) -> None:
    machine = _machine(world, fault)
    if machine.copies:
        directories.put(machine, machine.copies[-1 - fault.amount % len(machine.copies)])


def _merge(world: World, fault: Fault) -> None:
    machine = _machine(world, fault)
    if machine.copies:
        directories.add_missing(machine, machine.copies[-1 - fault.amount % len(machine.copies)])


def _unmount(world: World, fault: Fault) -> None:
    machine = _machine(world, fault)
    if machine.unmounted is None:
        machine.unmounted = directories.put(machine, machine.under_mount if fault.amount % 2 else None)
        _start(world, fault)


def _mount(world: World, fault: Fault) -> None:
    machine = _machine(world, fault)
    if machine.unmounted is not None:
        machine.under_mount, machine.unmounted = directories.put(machine, machine.unmounted), None
        _start(world, fault)


def _lose(listed: Callable[[Machine], list[str]]) -> Act:
    def act(world: World, fault: Fault) -> None:
        machine = _machine(world, fault)
        if paths := listed(machine):
            directories.remove(machine, paths[fault.amount % len(paths)])

    return act


def _move_segments(world: World, fault: Fault) -> None:
    directories.move_old_files(_machine(world, fault), fault.amount)
    _start(world, fault)


def _return_segments(world: World, fault: Fault) -> None:
    directories.return_old_files(_machine(world, fault))
    _start(world, fault)


def _rewrite(change: Callable[[bytes, int], bytes]) -> Act:
    def act(world: World, fault: Fault) -> None:
        machine = _machine(world, fault)
        paths = [path for path in directories.files(machine) if directories.read(machine, path)]
        if paths:
            choice, number = divmod(fault.amount, len(paths))
            directories.rewrite(machine, paths[number], change(directories.read(machine, paths[number]), choice))

    return act


def _shortened(data: bytes, choice: int) -> bytes:
    return data[: choice % len(data)]


def _flipped(data: bytes, choice: int) -> bytes:
    at, bit = divmod(choice % (8 * len(data)), 8)
    return data[:at] + bytes([data[at] ^ 1 << bit]) + data[at + 1 :]


def _clone(world: World, fault: Fault) -> None:
    original, host = _process(world, fault), f"{fault.target[0]}-clone"
    if not isinstance(original, ServerProcess):
        return
    if host not in world.processes:
        world.add(original.clone(world.machine(host)))
        world.machine(host).disk.last_number = _FIRST_DISK_OF_A_CLONE
    twin = world.processes[host]
    directories.put(twin.machine, original.disk.directory() if fault.amount % 2 else None)
    twin.stays_down = False
    twin.start()


def _end_clone(world: World, fault: Fault) -> None:
    if (twin := world.processes.get(f"{fault.target[0]}-clone")) is not None:
        directories.put(twin.machine, None)
        twin.stays_down = True


# disks


def _slow_disk(world: World, fault: Fault) -> None:
    _machine(world, fault).sync_ns += fault.amount * MILLISECOND


def _end_slow_disk(world: World, fault: Fault) -> None:
    _machine(world, fault).sync_ns -= fault.amount * MILLISECOND


def _stalled_disk(world: World, fault: Fault) -> None:
    _machine(world, fault).sync_ns += fault.for_ms * MILLISECOND


def _end_stalled_disk(world: World, fault: Fault) -> None:
    _machine(world, fault).sync_ns -= fault.for_ms * MILLISECOND


def _full_disk(world: World, fault: Fault) -> None:
    disk = _machine(world, fault).disk
    disk.capacity = disk.used_bytes + fault.amount


def _end_full_disk(world: World, fault: Fault) -> None:
    _machine(world, fault).disk.capacity = None


def _failing(*operations: Operation, pattern: str = "*") -> Act:
    def act(world: World, fault: Fault) -> None:
        for operation in operations:
            _machine(world, fault).disk.fail(operation, pattern, times=max(1, fault.amount))

    return act


def _end_disk_errors(world: World, fault: Fault) -> None:
    _machine(world, fault).disk.heal()


@attrs.frozen
class _Odds:
    """Equal faults have equal odds, so the end of a fault finds what its begin has added."""

    world: World = attrs.field(eq=False)
    fault: Fault

    def __call__(self) -> bool:
        return self.world.choices.stream("character/own-writes").happens(10_000 * self.fault.amount)


def _refuse_own_writes(world: World, fault: Fault) -> None:
    faults = _machine(world, fault).disk.system.faults
    faults += (DiskFault("append", f"{topic}-*.log", 0, 1, sporadic=_Odds(world, fault)) for topic in _OWN_LOGS)


def _accept_own_writes(world: World, fault: Fault) -> None:
    faults = _machine(world, fault).disk.system.faults
    faults[:] = [one for one in faults if one.sporadic != _Odds(world, fault)]


def _rot_reads(world: World, fault: Fault) -> None:
    disk, process = _machine(world, fault).disk, world.processes.get(fault.target[0])
    if not fault.repairable:
        disk.rot_reads("*.log", times=max(1, fault.amount))
        return

    def where(data: bytes) -> int | None:
        byte = damage.byte_of_a_record(data, fault.at_ms + len(data))
        if byte is None or not isinstance(process, ServerProcess):
            return None
        if not process.is_serving or process.node.replicas.opening:
            # If each attempt of an opening reads wrong bytes, no broker can tell that from stored damage, which `bit-rot` makes.
            if process.wrong_reads_of_openings == READ_ATTEMPTS - 1:
                return None
            process.wrong_reads_of_openings += 1
        return byte

    disk.rot_reads(damage.PARTITION_LOGS, times=max(1, fault.amount), where=where)


def _rot(world: World, fault: Fault) -> None:
    """Flip one stored bit of a log. `amount` chooses it among the bytes of all logs."""
    disk = _machine(world, fault).disk
    if fault.repairable:
        if not _machine(world, fault).has_power:
            damage.flip_stored_bit(disk, fault.amount)
        return
    logs = [
        f"{folder}{name}" for folder in disk.list("") for name in disk.list(folder.rstrip("/")) if name[-4:] == ".log"
    ]
    sizes = [disk.size(path) for path in logs]
    if not sum(sizes):
        return
    at = fault.amount % sum(sizes)
    for path, size in zip(logs, sizes, strict=True):
        if at < size:
            disk.rot(path, at, 1 << fault.amount % 8)
            return
        at -= size


def _rot_metadata(world: World, fault: Fault) -> None:
    machine = _machine(world, fault)
    for process in machine.processes:
        process.kill()
    damage.flip_metadata_bit(machine.disk, fault.amount)


def _rot_old_data(world: World, fault: Fault) -> None:
    process = world.processes.get(fault.target[0])
    broker = process.node if isinstance(process, ServerProcess) else None
    logs = {} if broker is None else {one.log.folder: one.log for one in broker.replicas.partitions.values()}
    disk = _machine(world, fault).disk
    damage.spoil_old_batch(
        disk, fault.amount, lambda folder: logs[folder].recent.unchecked_from if folder in logs else 2**63
    )


def _misdirect(world: World, fault: Fault) -> None:
    machine = _machine(world, fault)
    if not fault.repairable:
        machine.disk.misdirect("*.log", times=max(1, fault.amount))
    elif not machine.has_power:
        damage.misdirect_last_write(machine.disk, fault.at_ms)


# the object store, as one machine sees it


def _store(values: Callable[[int], dict[str, int]]) -> tuple[Act, Act]:
    def trouble(world: World, fault: Fault) -> StoreTrouble:
        return StoreTrouble(_machine(world, fault).host, **values(fault.amount))

    return (
        lambda world, fault: world.store.troubles.append(trouble(world, fault)),
        lambda world, fault: world.store.troubles.remove(trouble(world, fault)),
    )


_KINDS: Final = (
    # name, layer, meaning, begin, end, amounts, durations
    Kind("latency", "network", "`amount` ms more, and as much jitter", _latency, _end_latency, (1, 400)),
    Kind(
        "loss", "network", "each segment is lost with `amount` in a million, and sent again",
        _set_links(loss_ppm=lambda amount: amount), _set_links(loss_ppm=lambda _: 0), (10_000, 400_000),
    ),
    Kind("cut", "network", "nothing passes between two machines", _cut, _heal, lasts_ms=(100, 9000)),
    Kind("cut-one-way", "network", "nothing passes from the first machine to the second", _cut_one_way, _heal),
    Kind("cut-off", "network", "nothing passes between one machine and any other", _cut_off, _rejoin),
    Kind("clog", "network", "everything from the first machine to the second waits", _clog, _nothing),
    Kind(
        "stall", "network", "data from the first machine to the second waits on the `amount` connections that were used last",
        _stall, _end_stall, (1, 4),
    ),
    Kind(
        "slow-link", "network", "`amount` bytes a second",
        _set_links(bytes_per_second=lambda amount: amount), _set_links(bytes_per_second=lambda _: 0), (500, 50_000),
    ),
    Kind("reset", "network", "every connection between two machines ends", _reset, _nothing, lasts_ms=(0, 0)),
    Kind("kill", "process", "kill -9; peers see their connections close; started again at the end", _kill, _start),
    Kind(
        "power-off", "process", "no power: unsynced data is lost, peers see silence; started again at the end",
        _power_off, _power_on,
    ),
    Kind("stop", "process", "SIGTERM: a clean end; started again at the end", _stop, _start),
    Kind("pause", "process", "SIGSTOP, and SIGCONT at the end", _pause, _resume, lasts_ms=(100, 15_000)),
    Kind("wipe", "process", "power off, and an empty disk at the start", _wipe, _power_on),
    Kind("remove-voter", "cluster", "the controller removes it from the voters of the metadata quorum", _remove_voter, _nothing, lasts_ms=(0, 0)),
    Kind("add-voter", "cluster", "the controller adds it to the voters, with the disk that it has now", _add_voter, _nothing, lasts_ms=(0, 0)),
    Kind(
        "reload", "cluster",
        "a coordinator forgets its state and loads it again, as after an exception; `amount` is 0 for groups, 1 for transactions, 2 for share states",
        _reload, _nothing, (0, 2), (0, 0),
    ),
    Kind(
        "dns-slow", "cluster", "each lookup of its name by a broker takes `amount` ms longer",
        *_dns(fails=False), (10, 10_000),
    ),
    Kind(
        "dns-down", "cluster", "each lookup of its name by a broker fails after `amount` ms",
        *_dns(fails=True), (0, 10_000),
    ),
    Kind("clock-drift", "clock", "`amount` parts per million fast", _drift, _end_drift, (-200_000, 200_000)),
    Kind("clock-forward", "clock", "the time of day is set `amount` ms ahead", _step_clock, _nothing, (1, 3_000_000)),
    Kind("clock-back", "clock", "the time of day is set back by -`amount` ms", _step_clock, _nothing, (-3_000_000, -1)),
    Kind(
        "clock-jump", "clock", "the time of day is `amount` ms ahead, or behind, and is set right at the end",
        _step_clock, _end_jump, (-400 * _DAY_MS, 400 * _DAY_MS),
    ),
    Kind(
        "copy-directory", "directory", "somebody copies the data directory; with an odd `amount`, only what is synced",
        _copy, _nothing, (0, 1), (0, 0),
    ),
    Kind(
        "restore-directory", "directory",
        "killed, and started at the end with a copy of its directory: the newest one, or that `amount` copies before it",
        _restore, _start, (0, 3),
    ),
    Kind(
        "merge-directory", "directory", "the same, but it keeps its files, and gets only those of the copy that it lacks",
        _merge, _start, (0, 3),
    ),
    Kind(
        "unmounted-disk", "directory",
        "restarted with an empty directory, and at the end with its own; with an odd `amount`, it finds what the last such start has left",
        _unmount, _mount, (0, 1),
    ),
    Kind(
        "missing-file", "directory", "killed, and started at the end without the file that `amount` chooses",
        _lose(directories.files), _start, (0, 1 << 40),
    ),
    Kind("missing-folder", "directory", "the same for a folder", _lose(directories.folders), _start, (0, 1 << 40)),
    Kind("shortened-file", "directory", "the same for the end of a file", _rewrite(_shortened), _start, (0, 1 << 40)),
    Kind("damaged-file", "directory", "the same with one flipped bit in any file", _rewrite(_flipped), _start, (0, 1 << 40)),
    Kind(
        "moved-segments", "directory",
        "restarted without the old segments that the bits of `amount` choose, and at the end with them; their logs "
        "lose their producer snapshots and leader epochs",
        _move_segments, _return_segments, (0, (1 << 40) - 1),
    ),
    Kind(
        "clone", "directory",
        "a second machine runs with the same node id, and an empty directory; with an odd `amount`, with a copy of the directory",
        _clone, _end_clone, (0, 1),
    ),
    Kind("disk-slow", "disk", "each sync takes `amount` ms longer", _slow_disk, _end_slow_disk, (1, 300)),
    Kind("disk-stall", "disk", "no sync ends before the fault does", _stalled_disk, _end_stalled_disk, lasts_ms=(500, 5000)),
    Kind("fill-disk", "disk", "room for `amount` bytes more", _full_disk, _end_full_disk, (0, 5000)),
    Kind("write-error", "disk", "the next `amount` appends and replacements fail and change nothing", _failing("append", "replace"), _end_disk_errors, (1, 20)),
    Kind(
        "coordinator-write-error", "disk", "`amount` percent of the appends to the logs of coordinators and dead letters fail",
        _refuse_own_writes, _accept_own_writes, (5, 100),
    ),
    Kind("read-error", "disk", "the next `amount` reads fail", _failing("read"), _end_disk_errors, (1, 20)),
    Kind(
        "log-read-error", "disk", "the next `amount` reads in the folders of partitions fail",
        _failing("read", pattern="*@*/*"), _end_disk_errors, (1, 5),
    ),
    Kind("truncate-error", "disk", "the next `amount` truncations fail", _failing("truncate"), _end_disk_errors, (1, 5)),
    Kind("remove-error", "disk", "the next `amount` removals of files fail", _failing("remove"), _end_disk_errors, (1, 5)),
    Kind("rename-error", "disk", "the next `amount` renames fail", _failing("rename"), _end_disk_errors, (1, 5)),
    Kind("fail-sync", "disk", "the next sync fails, and its data is lost", _failing("sync"), _end_disk_errors, (1, 1)),
    Kind("bit-rot", "disk", "one stored bit is flipped, the one that `amount` says", _rot, _nothing, (0, 1 << 40), (0, 0)),
    Kind("damaged-segment", "disk", "a bit, a header or two batches of old data change; `amount` chooses them", _rot_old_data, _nothing,
         (0, 1 << 40), (0, 0)),
    Kind("damaged-metadata", "disk", "killed, and started at the end with a flipped bit in its committed metadata; `amount` chooses it",
         _rot_metadata, _start, (0, 1 << 40)),
    Kind("bit-rot-on-read", "disk", "`amount` reads of logs have one bit flipped", _rot_reads, _end_disk_errors, (1, 5)),
    Kind("misdirected-write", "disk", "`amount` appends to logs land in the wrong place", _misdirect, _end_disk_errors, (1, 3)),
    Kind(
        "store-down", "store", "the object store refuses each request of the machine",
        *_store(lambda _: {"refused": 1_000_000}),
    ),
    Kind(
        "store-silent", "store", "no request of the machine reaches the object store, and none is answered",
        *_store(lambda _: {"dropped": 1_000_000}),
    ),
    Kind(
        "store-slow", "store", "each request to the object store takes up to `amount` ms longer",
        *_store(lambda amount: {"slow_ms": amount}), (10, 5_000),
    ),
    Kind(
        "store-errors", "store", "`amount` percent of the requests fail before their effect, and as many of the others after it",
        *_store(lambda amount: {"refused": 10_000 * amount, "failed": 10_000 * amount}), (5, 60),
    ),
    Kind(
        "store-lost-answers", "store", "`amount` percent of the requests have their effect, but no answer",
        *_store(lambda amount: {"unanswered": 10_000 * amount}), (5, 100),
    ),
    Kind(
        "store-late-writes", "store", "each upload and each deletion fails, but has its effect up to `amount` ms later",
        *_store(lambda amount: {"late": 1_000_000, "late_ms": amount}), (100, 30_000),
    ),
)  # fmt: skip

FAULTS: Final = {kind.name: kind for kind in _KINDS}
"""Every kind of fault by its name. After `power-off` a machine does not know its connections, so the connections of its
peers are half open."""
NAMES: Final = FaultNames(FAULTS)
