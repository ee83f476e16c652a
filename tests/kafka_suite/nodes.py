"""The first process in the namespaces of a JVM. It runs the command in its arguments, and starts nodes for it.

`java/Node.java` opens one connection for each lifetime of a node. It sends a JSON line to start the node and another
one to stop it, and each gets a reply. When this process ends, the kernel ends all others in the namespace.
"""

import json
import shutil
import signal
import socketserver
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from threading import Thread

import javaproperties

from kafka_suite import proxy
from kafka_suite.configs import PASSWORD, NodeConfigs
from kafka_suite.results import name_of
from support.forking import start_warm
from tautolog.local.process import ChildProcess, StartError
from tautolog.local.python import TAUTOLOG
from tautolog.net.disk.directory import MARKER

PORT = 1999
"""It is always free, because the namespace is new."""


class Lifetime(socketserver.StreamRequestHandler):
    def handle(self):
        request = json.loads(self.rfile.readline())
        self.node = None
        log = Path("nodes", name_of(request["test"]), f"{request['configs'].get('node.id')}.log").absolute()
        was_ready = False
        with ExitStack() as proxies:
            try:
                self.reply(port=self.start(NodeConfigs(request, Path.cwd()), log, proxies))
                was_ready = True
            except (StartError, OSError, ValueError) as error:
                self.reply(error=str(error))
            kill = json.loads(self.rfile.readline())["kill"]
            has_died = was_ready and self.node.ended()  # a signal leaves no traceback, and other brokers may hide it
            if self.node is not None:
                self.node.end(signal.SIGKILL if kill else signal.SIGTERM)
        has_crashed = has_died or (log.exists() and b"Traceback" in log.read_bytes())
        self.reply(crashes=[str(log)] if has_crashed else [])

    def start(self, configs, log, proxies):
        marker = configs.data / MARKER
        if marker.exists() and b"tautolog" not in marker.read_bytes():  # the fixture has formatted it for Kafka
            shutil.rmtree(configs.data)
        file = log.with_suffix(".properties")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(javaproperties.dumps(configs.values), "utf-8")
        command = [*TAUTOLOG, "serve", "--config", str(file)]
        self.node = ChildProcess("Tautolog", command, log, piped=True, starter=start_warm)
        for port, inner in configs.proxies.items():
            proxies.enter_context(proxy.authenticating(port, inner.port, inner.user, PASSWORD))
        self.node.await_ready_line()
        return configs.harness_port

    def reply(self, **fields):
        self.wfile.write(json.dumps(fields).encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 64


if __name__ == "__main__":
    Thread(target=Server(("127.0.0.1", PORT), Lifetime).serve_forever, daemon=True).start()
    sys.exit(subprocess.call(sys.argv[1:]))
