"""Builds the services, and runs `tautolog test` for one of them, in a folder and with databases of its own."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
import tomllib
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from support.servers import postgresql_server, redis_server
from tautolog.local.ports import free_port

HERE = Path(__file__).parent
SERVICES = HERE / "services"
BUILD = HERE.parents[1] / "build" / "applications"
KAFKAJS = HERE.parents[1] / "examples" / "node_kafkajs"
TIMER = "-timer"
"""A consumer with a dependency also runs under this suffix, with the commit timer of 5 s that most real ones have."""
FILES = sorted((HERE / "configs").glob("*.toml"))
CONFIGS = {path.stem: path for path in FILES} | {
    path.stem + TIMER: path for path in FILES if tomllib.loads(path.read_text()).keys() >= {"dependency", "topic"}
}
VERDICTS = {0: "holds", 1: "violated", 2: "unknown"}


@dataclass(frozen=True)
class Outcome:
    verdict: str
    seconds: float
    output: str

    @property
    def faults(self) -> int:
        """The faults of the seeds that have passed."""
        return sum(map(int, re.findall(r"(?m)^seed \d+: \d+ records, (\d+) fault", self.output)))

    @property
    def moments(self) -> set[str]:
        """The moments that a verdict "holds" names."""
        return {word for line in re.findall(r"(?m)^holds.*", self.output) for word in re.findall(r"\w+_\w+", line)}


def build(names: Iterable[str]) -> None:
    languages = {name.partition("-")[0] for name in names}
    java = BUILD / "java"
    java.mkdir(parents=True, exist_ok=True)
    if "go" in languages:
        subprocess.run(["go", "build", "-o", BUILD / "go-services"], cwd=SERVICES / "go", check=True)
    if "node" in languages and not (KAFKAJS / "node_modules").exists():
        subprocess.run(["npm", "ci", "--silent", "--ignore-scripts"], cwd=KAFKAJS, check=True)
    if "java" in languages:
        source, compiled = SERVICES / "java" / "Services.java", java / "Services.class"
        if not any(java.glob("*.jar")):
            copy = ["mvn", "--quiet", "dependency:copy-dependencies", f"-DoutputDirectory={java}"]
            subprocess.run(copy, cwd=source.parent, check=True)
        if not compiled.exists() or compiled.stat().st_mtime < source.stat().st_mtime:
            subprocess.run(["javac", "-cp", f"{java}/*", "-d", java, source], check=True)


def dependencies(name: str) -> set[str]:
    return set(tomllib.loads(CONFIGS[name].read_text()).get("dependency", ()))


def run(
    name: str,
    version: str,
    options: Sequence[str],
    postgresql: postgresql_server.PostgresqlServer | None = None,
    code: Path | None = None,
) -> Outcome:
    """Test the version "bug" or "correct" of a service. Its file has the usual ports of its servers, which the command line replaces.

    `code` is a folder with another commit of Tautolog.
    """
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix=f"{name}-")))
        (folder / "services").symlink_to(SERVICES)
        (folder / "build").symlink_to(BUILD)
        command = [sys.executable, "-m", "tautolog", "test", "--config", str(CONFIGS[name]), *options]
        programs = [str(Path(sys.executable).parent)]
        env = {
            "BUG": str(int(version == "bug")),
            "COMMIT_TIMER": str(int(name.endswith(TIMER))),
            "HTTP_PORT": str(free_port()),
            "NODE_PATH": str(KAFKAJS / "node_modules"),
        }
        if code is not None:
            env["PYTHONPATH"] = os.pathsep.join(str(package) for package in sorted(code.iterdir()))
        if "redis" in dependencies(name):
            redis = redis_server.RedisServer(stack.enter_context(TemporaryDirectory())).start()
            stack.callback(redis.stop)
            env["REDIS_URL"] = redis.url
            command += ["--dependency", f"redis=127.0.0.1:{redis.port}"]
        if "db" in dependencies(name):
            schema = postgresql.schema()
            schema.ask((SERVICES / "schema.sql").read_text())
            env["DATABASE_URL"] = f"{schema.url}&sslmode=disable"
            programs.append(str(postgresql_server.find()))  # Debian's psql on the PATH is a slow script
            command += ["--dependency", f"db=127.0.0.1:{postgresql.port}"]
        env["PATH"] = os.pathsep.join([*programs, os.environ["PATH"]])
        started = time.monotonic()
        done = subprocess.run(
            command,
            cwd=folder,
            env=os.environ | env,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        return Outcome(
            VERDICTS.get(done.returncode, f"exit code {done.returncode}"), time.monotonic() - started, done.stdout
        )
