"""`make test-image`: builds the image with Docker, starts `compose.yaml`, and kills each node in turn under load.

The other two nodes must take records meanwhile, and the history of the clients must hold. The Compose project has its
own name, so that no volume of a user's cluster is removed.
"""

# ruff: noqa: T201  # a tool for the console

import shutil
import signal
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[1]
COMPOSE = ("docker", "compose", "--project-name", "tautolog-test-image", "--file", str(ROOT / "deploy/compose.yaml"))
TAUTOLOG = (sys.executable, "-m", "tautolog")
NODES = {"broker-1": "127.0.0.1:19092", "broker-2": "127.0.0.1:29092", "broker-3": "127.0.0.1:39092"}
CLUSTER = ("--bootstrap", ",".join(NODES.values()))
HISTORY = ROOT / "build/image-history.jsonl"
STEP_SECONDS = 300
BUILD_SECONDS = 1800


def run(*command, text="", seconds=STEP_SECONDS):
    print("+", *command, flush=True)
    subprocess.run(command, input=text, text=True, check=True, timeout=seconds)


def kill_each_node():
    run(*TAUTOLOG, "topic", "create", "probe", "--partitions", "3", *CLUSTER)
    for node in NODES:
        others = ",".join(address for name, address in NODES.items() if name != node)
        run(*COMPOSE, "kill", "--signal", "SIGKILL", node)
        for partition in range(3):
            run(*TAUTOLOG, "produce", "probe", "--partition", str(partition), "--bootstrap", others, text=f"{node}\n")
        run(*COMPOSE, "start", node)
        run(*TAUTOLOG, "cluster", "health", "--wait", "120", "--bootstrap", others)


def record_during(faults):
    """Raise an error unless the history holds."""
    HISTORY.parent.mkdir(exist_ok=True)
    HISTORY.unlink(missing_ok=True)
    command = [*TAUTOLOG, "record", "--seconds", "3600", "--rate", "100", "--out", str(HISTORY), *CLUSTER]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as load:
        try:
            for line in load.stderr:
                print(line, end="", flush=True)
                if "recording for" in line:
                    faults()
                    load.send_signal(signal.SIGINT)
                    break
            print(load.communicate(timeout=STEP_SECONDS)[1], end="", flush=True)
        finally:
            load.kill()
    if load.returncode:
        raise subprocess.CalledProcessError(load.returncode, command)


def main():
    if shutil.which("docker") is None:
        sys.exit("this test needs Docker with its Compose plugin")
    try:
        run(*COMPOSE, "up", "--build", "--wait", seconds=BUILD_SECONDS)
        run(*COMPOSE, "exec", "-T", "broker-1", "python", "-c", "from tautolog.worker import Worker")
        record_during(kill_each_node)
    except subprocess.SubprocessError as error:
        subprocess.run([*COMPOSE, "logs"], check=False)
        sys.exit(str(error))
    finally:
        subprocess.run([*COMPOSE, "down", "--volumes"], check=False)


if __name__ == "__main__":
    main()
