"""On Windows, the clients work, and each other command says in one sentence that it needs WSL.

The commands run in a process that lacks the modules and functions that Python lacks there.
"""

import json
import subprocess
import sys

from support.client_commands import CLIENT_COMMANDS
from tautolog.cli.main import COMMANDS

PROGRAM = """
import asyncio, io, json, multiprocessing, os, shutil, signal, socket, subprocess, sys, tempfile, threading, time

for name in "fcntl grp pty pwd resource syslog termios tty uvloop".split():
    sys.modules[name] = None
for module, names in {
    os: "fdatasync fork getuid killpg O_CLOEXEC O_DIRECTORY posix_fallocate pread pwrite register_at_fork sched_getaffinity setsid "
    "statvfs sysconf WNOHANG",
    signal: "pause pthread_sigmask setitimer SIGALRM SIGCHLD SIGCONT SIGHUP SIGKILL SIGPIPE SIGSTOP SIGUSR1",
    socket: "MSG_DONTWAIT SO_REUSEPORT",
}.items():
    for name in names.split():
        vars(module).pop(name, None)
for name in ("add_signal_handler", "remove_signal_handler"):
    setattr(asyncio.SelectorEventLoop, name, getattr(asyncio.AbstractEventLoop, name))

from tautolog.cli import printing
from tautolog.cli.main import main

def line(text, print_line=printing.line, **options):
    print_line(text, **options)
    if " is ready: " in text or "console at" in text:
        threading.Timer(0.1, os.kill, (os.getpid(), signal.SIGTERM)).start()

printing.line = line
sys.modules["tautolog.common.descriptors"] = type(sys)("descriptors")  # it asks `sys.platform`, which libraries must not see changed
sys.modules["tautolog.common.descriptors"].raise_limit = lambda: 65_536
for text in json.loads(sys.argv[1]):
    sys.argv[1:] = text.split()
    sys.stdin = io.TextIOWrapper(io.BytesIO(b"a record"))
    try:
        main()
    except SystemExit as end:
        sys.stdout.flush()
        print("ended", end.code, file=sys.stderr)
"""
APPLICATION = """
from tautolog.worker import Worker

worker = Worker("{name}", bootstrap="{address}")
worker.on("{name}")(lambda message: None)
"""
WORKS = {
    **CLIENT_COMMANDS,
    "console --listen 127.0.0.1:0": 0,
    "work app:worker": 0,
    "route missing.toml": 64,
    "record --seconds 1 --partitions 1 --producers 1 --consumers 1": 0,
    "check history.jsonl": 0,
    "convert history.jsonl history.edn": 0,
    "explore replication --walk 1 --trace trace.jsonl": 0,
    "conform trace.jsonl": 0,
    "prove missing": 64,
    "bugs": 0,
}
OPTIONS = (
    "record --chaos kill --out chaos.jsonl",
    "work app:worker --scale 2",
    "restore {name} --remote-storage file:///missing",
    "bugs KAFKA_17796_READ_FENCES",
)


def test_each_command_works_or_names_wsl(broker, tmp_path):
    words = {"name": tmp_path.name, "address": broker.bootstrap}
    (tmp_path / "app.py").write_text(APPLICATION.format(**words), encoding="utf-8")
    others = [name for name in COMMANDS if name not in {line.split()[0] for line in WORKS}]
    expected = WORKS | dict.fromkeys([*OPTIONS, *others])
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, json.dumps([line.format(**words) for line in expected])],
        cwd=tmp_path,
        env={"TAUTOLOG_BOOTSTRAP": broker.bootstrap},
        capture_output=True,
        text=True,
        check=True,
    )
    rest, wrong = done.stderr, []
    for line, code in expected.items():
        said, _, rest = rest.partition("ended ")
        found, _, rest = rest.partition("\n")
        refused = (found, said.count("\n")) == ("64", 1) and "WSL" in said
        if not (refused if code is None else found == str(code) and "WSL" not in said):
            wrong.append(f"{line} ends with {found}: {said}")
    assert not wrong, "\n".join(wrong)
    assert "a record\n" in done.stdout
