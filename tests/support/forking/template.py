"""The program of the template. Its standard input is a socket, and each request there is for one fork."""

import atexit
import gc
import json
import os
import resource
import runpy
import select
import signal
import socket
import sys
from contextlib import suppress
from importlib import import_module

from tautolog.core import api
from tautolog.local.warming import prepare_forks
from tautolog.protocol import codec, schema
from tautolog.protocol.messages.api_keys import NAMES

PRELOADED = (
    *("net.run", "net.options", "local.cluster", "local.brokers", "cli.main", "cli.logs"),
    *("cli.server.serve", "cli.server.environment", "cli.server.spellings", "cli.server.topics"),
)
MAX_REQUEST_BYTES = 1 << 18


def warm_up():
    gc.disable()
    for name in PRELOADED:
        import_module(f"tautolog.{name}")
    api.import_all()
    prepare_forks()
    newest = [[key, schema.load(name).request.versions.last] for key, name in NAMES.items()]
    codec.compile_all([newest, newest])
    gc.freeze()  # a collection in a fork would copy each page of the template
    gc.enable()


def serve():
    """Fork for each request, and report the end of each fork. Only a fork returns, with its request and descriptors."""
    controls = {}
    requests = socket.socket(fileno=os.dup(0))
    signals, wakeup = socket.socketpair()
    with requests, signals, wakeup:
        wakeup.setblocking(False)
        signal.set_wakeup_fd(wakeup.fileno())
        signal.signal(signal.SIGCHLD, lambda *_: None)
        while True:
            readable, _, _ = select.select([requests, signals], [], [])
            if signals in readable:
                signals.recv(1024)
                report_ends(controls)
                continue
            request, descriptors, _, _ = socket.recv_fds(requests, MAX_REQUEST_BYTES, 3)
            if not request:
                sys.exit()
            if not (pid := os.fork()):
                signal.set_wakeup_fd(-1)
                signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                for control in controls.values():
                    os.close(control)
                return json.loads(request), descriptors
            controls[pid], *streams = descriptors
            for stream in streams:
                os.close(stream)


def report_ends(controls):
    for pid in list(controls):
        has_ended, status = os.waitpid(pid, os.WNOHANG)
        if has_ended:
            with suppress(ConnectionError):
                os.write(controls[pid], b"%d" % os.waitstatus_to_exitcode(status))
            os.close(controls.pop(pid))


def become(request, descriptors):
    """Give this fork what a fresh process would have inherited."""
    control, output, log = descriptors
    os.setsid()
    os.write(control, b"%d" % os.getpid())
    os.close(control)
    for number, stream in enumerate((os.open(os.devnull, os.O_RDONLY), output, log)):
        os.dup2(stream, number)
        os.close(stream)
    # The old objects remember the kinds of the template's streams.
    sys.stdout = os.fdopen(1, "w", encoding=sys.stdout.encoding, closefd=False)
    sys.stderr = os.fdopen(2, "w", buffering=1, encoding=sys.stderr.encoding, errors="backslashreplace", closefd=False)
    os.chdir(request["folder"])
    os.environ.clear()
    os.environ.update(request["variables"])
    for limit, values in request["limits"]:
        resource.setrlimit(limit, values)
    sys.argv[1:] = request["arguments"]


def main():
    codes = []

    @atexit.register  # before the handlers of the broker, so that it runs after them, and after the threads have ended
    def skip_teardown():
        """Python would free each module, and copy nearly each page of the template for that."""
        if codes and isinstance(codes[0], int):
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(codes[0])

    warm_up()
    become(*serve())
    try:
        runpy.run_module("tautolog", run_name="__main__", alter_sys=True)
    except SystemExit as leaving:
        codes.append(leaving.code)
        raise


if __name__ == "__main__":
    main()
