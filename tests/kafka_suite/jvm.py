"""A JVM that runs one test method after another.

It has a network namespace with only loopback, because some tests name hosts and ports that nobody has set up. It has a
PID namespace, so that no process outlives it. Its working directory and its temporary files are in its own folder.
"""

import json
import os
import shutil
import subprocess
import sys
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from threading import Timer

from kafka_suite import nodes
from kafka_suite.results import Result

HERE = Path(__file__).parent
BUILD = HERE.parents[1] / "build" / "kafka-tests"
TIMEOUT_S = 900
"""For a test that ignores JUnit's own timeout."""
_ISOLATED = (
    *("unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--fork", "--kill-child"),
    *("sh", "-c", 'ip link set lo up && exec "$@"', "sh"),
)
_VARIABLES = {"PATH": f"{os.environ['PATH']}:/usr/sbin", "PYTHONPATH": str(HERE.parent), "LANG": "C.UTF-8"}
_CHEAP = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xms128m", "-Xmx1g")
_UNVERIFIED = ("-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote", "-XX:+DisplayVMOutputToStderr")
"""To verify the fixture of all tests with SASL, the JVM would need the jars of a Kerberos server."""


def missing():
    """Return why this machine cannot isolate a JVM, or None."""
    if not shutil.which("unshare"):
        return "unshare is not installed"
    tried = subprocess.run([*_ISOLATED, "true"], env=_VARIABLES, capture_output=True, text=True, check=False)
    return f"there are no namespaces: {tried.stderr.strip()}" if tried.returncode else None


class Jvm:
    """It starts at its first test, and again after a test has ended it."""

    def __init__(self, folder, *, is_control):
        self._folder = folder
        self._is_control = is_control
        self._process = None

    def _start(self):
        temporary = self._folder / "tmp"
        temporary.mkdir(parents=True, exist_ok=True)
        patches = ["common"] if self._is_control else ["tautolog", "common"]
        class_path = [*(BUILD / name for name in patches), BUILD / "classes", HERE / "java", BUILD / "jars" / "*"]
        (mockito_agent,) = BUILD.glob("jars/byte-buddy-agent-*.jar")
        java = [
            *("java", *_CHEAP, *_UNVERIFIED, f"-javaagent:{mockito_agent}", "-cp", ":".join(map(str, class_path))),
            *(f"-Djava.io.tmpdir={temporary}", f"-Duser.home={temporary}", f"-Dnodes.port={nodes.PORT}"),
            f"-Dlog4j2.configurationFile={HERE / 'java' / 'log4j2.properties'}",
            "kafkasuite.Runner",
        ]
        with (self._folder / "jvm.log").open("ab") as log:
            self._process = subprocess.Popen(
                [*_ISOLATED, sys.executable, "-m", nodes.__name__, *java],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                cwd=self._folder,
                env=_VARIABLES | {"TMPDIR": str(temporary)},
                encoding="utf-8",
                start_new_session=True,
            )

    def run(self, unique_id, *, is_soft, is_left_out):
        """Yield the result of each invocation of a method, or of the one invocation that the id names."""
        if self._process is None:
            self._start()
        with suppress(BrokenPipeError):  # the end of the output tells that
            job = {"id": unique_id, "soft": is_soft, "left_out": is_left_out}
            print(json.dumps(job), file=self._process.stdin, flush=True)
        while (line := self._read_line()).startswith("{"):
            result = Result(**json.loads(line))
            yield replace(result, status="left out", faults=[]) if is_left_out else result
        if line != "\n":
            self.close()
            yield Result(unique_id, "failed", [f"The JVM has ended or hung. {line}"], [str(self._folder / "jvm.log")])

    def _read_line(self):
        timer = Timer(TIMEOUT_S, self._process.kill)
        timer.daemon = True
        timer.start()
        try:
            return self._process.stdout.readline()
        finally:
            timer.cancel()

    def close(self):
        if self._process is not None:
            self._process.communicate()  # it closes the input, which ends the JVM
            self._process = None
        shutil.rmtree(self._folder / "tmp", ignore_errors=True)
