"""Installs the lowest versions that pyproject.toml allows, and runs the tests that use these libraries.

`python tests/lowest_versions.py [FOLDER]` needs uv. `make nightly-lowest` runs it. The tools of the tests have their newest versions.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from tautolog.client.library import LOWEST

ROOT = Path(__file__).parents[1]
EXTRAS = "fast,redis,codecs,regex,oauth,schemas,prove,worker,testing,postgresql,django,sqlalchemy,remote"
FIXTURES = ["tests/interop/testing/test_plugin.py", "-k", "do_not_import or own_topics"]
"""These work with any kafka-python."""
OTHERS = [
    "tests/unit/cli",
    "tests/unit/protocol/records",
    "tests/unit/modelcheck/test_model_commands.py",
    "tests/unit/worker",
    "tests/interop/cli",
    "tests/interop/client/test_schemas.py",
    "tests/interop/console",
    "tests/interop/net/security",
    "tests/interop/worker",
    "tests/simulation/testing/simulation/test_applications.py",
    "--ignore=tests/interop/worker/test_old_libraries.py",  # it installs old versions itself
    # gunicorn refuses the only gevent that takes our oldest greenlet, and that greenlet warns at the exit.
    *("-k", "not (test_sending_in_servers and gevent)"),
    # It runs release 0.2, which needs a newer aiokafka.
    "--deselect=tests/interop/worker/test_store_upgrades.py::test_ids_of_the_first_workers_count_after_the_upgrade",
    # It hides crc32c, on which the oldest python-snappy depends.
    "--deselect=tests/interop/cli/test_plain_installation.py::test_commands_for_a_cluster_with_each_codec",
    # It relies on the retries of newer clients.
    "--deselect=tests/simulation/testing/simulation/test_applications.py::test_redis_client_runs",
]


def main(folder):
    def run(*command):
        subprocess.run([str(part) for part in command], cwd=ROOT, check=True)

    uv = (sys.executable, "-m", "uv", "--quiet", "--no-config")  # the constraints of `make update` exclude old versions
    python = folder / "bin" / "python"
    pins = folder / "lowest.txt"
    install = (*uv, "pip", "install", "--python", python)
    pytest = (python, "-m", "pytest", "-m", "not apache_kafka", "-rfER")
    run(*uv, "venv", "--clear", "--python", sys.executable, folder)
    extras = [f"--extra={name}" for name in EXTRAS.split(",")]
    run(*uv, "pip", "compile", "pyproject.toml", *extras, "--python", python, "--resolution=lowest-direct", "-o", pins)
    run(*install, "--editable", f".[{EXTRAS}]", "--group", "test", "--constraint", pins)
    run(*pytest, *FIXTURES)
    run(*install, f"kafka-python=={LOWEST}")
    run(*pytest, *OTHERS)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(sys.argv[1] if sys.argv[1:] else temporary).resolve())
