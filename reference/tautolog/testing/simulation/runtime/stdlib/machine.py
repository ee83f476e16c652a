"""What a program can learn about its machine. Its size, load, name and process ids are simulated, so that a plan does not depend on them.

Each host is an idle machine with one program. Python has two ways to ask the kernel, and each has one table here: `_calls` has the
functions, and `_files` what is in `/proc`, `/sys` and `/etc`. A file of `/proc` or `/sys` that is not in the table does not exist.

The machine has the host's name, 16 GiB of memory and a 256 GiB disk. A program can change its limits and its priority,
but that has no effect. A test can pin the number of processors with `processors=`, or by patching `os.cpu_count`.

Process ids are above 5,000,000, which no real process has. The only other process is the parent, so `os.kill(earlier_pid, 0)` raises
`ProcessLookupError`. `time.process_time` runs like `time.monotonic`.

The operating system, the architecture and the user stay real, because libraries choose their compiled code and their files by them.
"""

from __future__ import annotations

import builtins
import errno
import os
import platform
import resource
import socket
import sys
import time
from collections.abc import Callable
from functools import partial
from hashlib import blake2b
from pathlib import Path
from typing import Any, Final

from tautolog.testing.simulation.runtime.pinning import PARENT_PID
from tautolog.testing.simulation.runtime.stdlib.patching import put, redirect
from tautolog.testing.simulation.runtime.threads import Threads, current_thread, interruptions, running

PROCESSORS: Final = (1, 2, 4, 8, 16, 64)
"""The numbers of processors that a machine can have. A seed draws one number for all its hosts."""
MEMORY_BYTES: Final = 16 << 30
RESIDENT_BYTES: Final = 64 << 20
"""The memory of each program."""
DISK_BYTES: Final = 256 << 30
"""Half of the disk is free, and so is half of the memory."""
PAGE_BYTES: Final = resource.getpagesize()
RELEASE: Final = "6.1.0"
_LIMITS: Final = {resource.RLIMIT_NOFILE: (1024, 524_288), resource.RLIMIT_STACK: (8 << 20, resource.RLIM_INFINITY)}
"""The resource limits of a service under systemd. All other limits are infinite."""
_SIMULATED: Final = ("/proc/", "/sys/", "/etc/hostname/", "/etc/machine-id/", "/etc/timezone/", "/etc/localtime/", "/.dockerenv/")  # fmt: skip
_UTC: Final = b"TZif" + bytes(32) + (1).to_bytes(4) + (4).to_bytes(4) + bytes(6) + b"UTC\0"
"""A file of the time zone database (RFC 8536) with one offset and no transition."""
_time_zone: Final[list[str | None]] = [None]
"""The time zone that the C library has."""


class _Process:
    """What the kernel keeps for one run of a program."""

    def __init__(self, threads: Threads) -> None:
        self.host = threads.background.machine.host
        self.limits: dict[int, tuple[int, ...]] = dict(_LIMITS)
        self.affinity: set[int] = set()
        self.priority = 0
        self.root = ""
        """The real folder with its `_files`, from the first use on."""


def _process(pid: int = 0) -> _Process:
    """The calling process. The machine has no other one that it could look at."""
    if pid and pid != os.getpid():
        raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
    process: _Process = current_thread().threads.part(_Process)
    return process


def follow_time_zone() -> None:
    """Give the C library the time zone of the process whose environment is in place: its variable `TZ`, or else UTC."""
    if os.environ.get("TZ", "UTC") != _time_zone[0]:
        time.tzset()


def _set_time_zone(real: Callable[[], None]) -> None:
    zone = _time_zone[0] = os.environ.get("TZ", "UTC")
    os.putenv("TZ", zone)
    real()


def _calls(processors: int) -> dict[str, Callable[..., Any]]:
    """The substitute of each compiled function, by its module and its name."""
    system = os.uname()
    sizes = {
        "SC_NPROCESSORS_CONF": processors,
        "SC_NPROCESSORS_ONLN": processors,
        "SC_PHYS_PAGES": MEMORY_BYTES // PAGE_BYTES,
        "SC_AVPHYS_PAGES": MEMORY_BYTES // PAGE_BYTES // 2,
    }
    by_number = {os.sysconf_names[name]: size for name, size in sizes.items() if name in os.sysconf_names}

    def sysconf(name: Any) -> Any:
        if name == "SC_OPEN_MAX":
            return limit(0, resource.RLIMIT_NOFILE)[0]
        return by_number.get(os.sysconf_names.get(name, name)) or _ask_real(os.sysconf, name)

    def limit(pid: int, kind: int, new: Any = None) -> tuple[int, ...]:
        limits = _process(pid).limits
        before = limits.get(kind, (resource.RLIM_INFINITY,) * 2)
        limits[kind] = before if new is None else tuple(new)
        return before

    def set_limit(kind: int, new: Any) -> None:
        limit(0, kind, new)

    def affinity(pid: int) -> set[int]:
        return set(_process(pid).affinity or range(processors))

    def set_affinity(pid: int, chosen: Any) -> None:
        if not (usable := set(chosen) & set(range(processors))):
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        _process(pid).affinity = usable

    def set_priority(pid: int, priority: int) -> None:
        _process(pid).priority = priority

    def nice(increment: int) -> int:
        _process().priority += increment
        return _process().priority

    def own_group(pid: int = 0) -> int:
        _process(pid)
        return os.getpid()

    def disk(path: Any) -> os.statvfs_result:
        _ask_real(os.statvfs, path)  # for its errors
        blocks = DISK_BYTES // 4096
        return os.statvfs_result((4096, 4096, *(blocks, blocks // 2, blocks // 2) * 2, 0, 255))

    def clock_ns(clock: int) -> int:
        _ask_real(time.clock_gettime_ns, clock)  # same
        is_wall = clock in {time.CLOCK_REALTIME, getattr(time, "CLOCK_TAI", None)}
        return time.time_ns() if is_wall else time.monotonic_ns()

    def usage(_who: int) -> resource.struct_rusage:
        return resource.struct_rusage((0.0, 0.0, RESIDENT_BYTES >> (0 if sys.platform == "darwin" else 10), *[0] * 13))

    def uname() -> os.uname_result:
        release = RELEASE if system.sysname == "Linux" else system.release
        return os.uname_result((system.sysname, _process().host, release, "#1", system.machine))

    return {
        "posix.cpu_count": lambda: processors,
        "posix.sched_getaffinity": affinity,
        "posix.sched_setaffinity": set_affinity,
        "posix.sysconf": sysconf,
        "posix.getloadavg": lambda: (0.0, 0.0, 0.0),
        "posix.uname": uname,
        "posix.statvfs": disk,
        "posix.getppid": lambda: PARENT_PID,
        "posix.getpgrp": own_group,
        "posix.getpgid": own_group,
        "posix.getsid": own_group,
        "posix.setsid": lambda: None,
        "posix.setpgrp": lambda: None,
        "posix.setpgid": lambda _pid, _group: None,
        "posix.nice": nice,
        "posix.getpriority": lambda _which, who: _process(who).priority,
        "posix.setpriority": lambda _which, who, priority: set_priority(who, priority),
        "posix.times": lambda: os.times_result((0.0, 0.0, 0.0, 0.0, time.monotonic())),
        "resource.getrusage": usage,
        "resource.getrlimit": partial(limit, 0),
        "resource.setrlimit": set_limit,
        "resource.prlimit": limit,
        # The clocks of processor time run, because a program may compute until they reach a value.
        "time.process_time": time.monotonic,
        "time.process_time_ns": time.monotonic_ns,
        "time.thread_time": time.monotonic,
        "time.thread_time_ns": time.monotonic_ns,
        "time.clock_gettime": lambda clock: clock_ns(clock) / 1e9,
        "time.clock_gettime_ns": clock_ns,
        "_socket.if_nameindex": lambda: [(1, "lo")],
        # What psutil does not read from files.
        "psutil._psutil_linux.proc_cpu_affinity_get": lambda pid: sorted(affinity(pid)),
        "psutil._psutil_linux.proc_cpu_affinity_set": set_affinity,
        "psutil._psutil_linux.proc_priority_get": lambda pid: _process(pid).priority,
        "psutil._psutil_linux.proc_priority_set": set_priority,
        "psutil._psutil_linux.proc_ioprio_get": lambda _pid: (0, 0),
        "psutil._psutil_linux.linux_sysinfo": lambda: (MEMORY_BYTES, MEMORY_BYTES // 2, 0, 0, 0, 0, 1),
        "psutil._psutil_linux.net_if_addrs": lambda: [("lo", socket.AF_INET, "127.0.0.1", "255.0.0.0", None, None)],
        "psutil._psutil_linux.users": list,
    }


def _ask_real(function: Callable[[Any], Any], argument: Any) -> Any:
    """Call a function as the simulator itself does, which gets the answers of the real machine."""
    thread, running.thread = running.thread, None
    try:
        return function(argument)
    finally:
        running.thread = thread


def _files(host: str, processors: int) -> dict[str, str]:
    """The text of each file, as proc(5) describes it. A name that ends with a slash is an empty folder."""
    kilobytes, pages, cpus = MEMORY_BYTES >> 10, RESIDENT_BYTES // PAGE_BYTES, range(processors)
    memory = {"MemTotal": kilobytes, "MemFree": kilobytes // 2, "MemAvailable": kilobytes // 2}
    memory |= dict.fromkeys(("Buffers", "Cached", "Active", "Inactive", "Shmem", "SwapTotal", "SwapFree"), 0)
    files = {
        "etc/hostname": f"{host}\n",
        "etc/machine-id": f"{blake2b(host.encode(), digest_size=16).hexdigest()}\n",
        "etc/timezone": "UTC\n",
        "etc/localtime": _UTC.decode(),
        "proc/cpuinfo": "".join(f"processor\t: {n}\nphysical id\t: 0\ncpu cores\t: {processors}\n\n" for n in cpus),
        "proc/meminfo": "".join(f"{name}: {size} kB\n" for name, size in memory.items()),
        "proc/vmstat": "pswpin 0\npswpout 0\n",
        "proc/loadavg": f"0.00 0.00 0.00 1/2 {os.getpid()}\n",
        "proc/uptime": f"{time.monotonic():.2f} 0.00\n",
        "proc/stat": "".join(f"cpu{n} 0 0 0 1 0 0 0 0 0 0\n" for n in (" ", *cpus))
        + f"intr 0\nctxt 0\nbtime {round(time.time() - time.monotonic())}\nsoftirq 0\n",
        "proc/diskstats": "",
        "proc/net/dev": f"Inter-|\n face |\n lo:{' 0' * 16}\n",
        "proc/sys/kernel/hostname": f"{host}\n",
        "sys/devices/system/cpu/online": f"0-{processors - 1}\n",
    }
    ids = "Uid:\t{0}\t{0}\t{0}\t{0}\nGid:\t{1}\t{1}\t{1}\t{1}\n".format(os.getuid(), os.getgid())
    for pid, parent, name, command in (
        (PARENT_PID, 0, "init", ["init"]),
        (os.getpid(), PARENT_PID, "python", ["python", *sys.argv]),
    ):
        files |= {
            f"proc/{pid}/stat": f"{pid} ({name}) R {parent} {pid} {pid}{' 0' * 11} 20 0 1 0 0 {RESIDENT_BYTES} {pages}{' 0' * 28}\n",
            f"proc/{pid}/statm": f"{pages} {pages} 0 0 0 0 0\n",
            f"proc/{pid}/status": f"Name:\t{name}\nTgid:\t{pid}\nPid:\t{pid}\nPPid:\t{parent}\n{ids}VmRSS:\t{RESIDENT_BYTES >> 10} kB\n"
            "Threads:\t1\nvoluntary_ctxt_switches:\t0\nnonvoluntary_ctxt_switches:\t0\n",
            f"proc/{pid}/cmdline": "".join(f"{word}\0" for word in command),
            f"proc/{pid}/io": "".join(f"{one}: 0\n" for one in ("rchar", "wchar", "syscr", "syscw", "read_bytes", "write_bytes")),
            f"proc/{pid}/limits": "Max open files {} {} files\n".format(*_LIMITS[resource.RLIMIT_NOFILE]),
            f"proc/{pid}/cgroup": "0::/\n",
            f"proc/{pid}/smaps": "",
            f"proc/{pid}/fd/": "",
        }  # fmt: skip
    return files


def _root(place: Path, processors: int) -> str:
    """The real folder with the files of the calling process. They are real, so that each way to read a file works."""
    process = _process()
    if not process.root:
        with interruptions(allowed=False):
            root = place / f"machine-{os.getpid()}"
            for name, text in _files(process.host, processors).items():
                (root / name.rpartition("/")[0]).mkdir(parents=True, exist_ok=True)
                if not name.endswith("/"):
                    (root / name).write_bytes(os.fsencode(text))
            (root / "proc/self").symlink_to(str(os.getpid()))
            (root / "proc/self/exe").symlink_to(sys.executable)
            (root / "proc/self/cwd").symlink_to(Path.cwd())
        process.root = str(root)
    return process.root


def install(place: Path, processors: int) -> None:
    """Let the programs see machines with so many processors. `place` is a folder of this seed. Call this before `files.install`."""

    def in_programs(simulated: Callable[..., Any], real: Callable[..., Any], *arguments: Any) -> Any:
        return (real if running.thread is None else simulated)(*arguments)

    def with_own_files(real: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        if running.thread is not None and arguments and isinstance(arguments[0], str | bytes | os.PathLike):
            name = os.fsdecode(arguments[0])
            if f"{name}/".startswith(_SIMULATED):
                own = _root(place, processors) + name
                arguments = (os.fsencode(own) if isinstance(arguments[0], bytes) else own, *arguments[1:])
        return real(*arguments, **options)

    for dotted, simulated in _calls(processors).items():
        module, _, name = dotted.rpartition(".")
        # A function may be missing in this system, and psutil may not be installed.
        redirect(getattr(sys.modules.get(module), name, None), partial(in_programs, simulated))
    for function in (builtins.open, os.open, os.stat, os.lstat, os.access, os.listdir, os.scandir, os.readlink):
        redirect(function, with_own_files)
    for name in {"cpu_count", "process_cpu_count"} & vars(
        os
    ).keys():  # a test or PYTHON_CPU_COUNT may have changed them
        put(os, name, sys.modules["posix"].cpu_count)
    remembering = platform.uname

    def uname() -> platform.uname_result:
        put(platform, "_uname_cache", None)  # it would have the name of the host that has asked first
        return remembering()

    put(platform, "uname", uname)
    redirect(time.tzset, _set_time_zone)
    time.tzset()
