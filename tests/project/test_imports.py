"""What a part loads when it is imported. The import contracts cannot tell an import in a function from one at the top."""

import subprocess
import sys

import pytest

ALL_OF = (
    "import importlib, pkgutil, tautolog.{0} as package\n"
    "for one in pkgutil.walk_packages(package.__path__, 'tautolog.{0}.'): importlib.import_module(one.name)"
)
HELP = "from tautolog.cli.main import tautolog; tautolog(['--help'], standalone_mode=False)"
TABLES = "import tautolog.cli.server.serve, tautolog.net.run; from tautolog.core import api; api.all_handlers()"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "unwanted"),
    [
        (HELP, {"kafka", "aiokafka", "rich", "tautolog.core", "tautolog.protocol", "tautolog.net"}),
        (TABLES, {"rich", "tautolog.client.link", "tautolog.core.api.create_acls", "tautolog.net.monitor.monitor"}),
        (ALL_OF.format("client"), {"kafka", "aiokafka", "click", "rich", "tautolog.cli", "tautolog.core.broker"}),
        (ALL_OF.format("console"), {"kafka", "click", "rich", "tautolog.cli"}),
        (ALL_OF.format("worker"), {"kafka", "tautolog.cli", "tautolog.net", "tautolog.core"}),
    ],
    ids=["help", "serve", "client", "console", "worker"],
)
def test_import_loads_nothing_unwanted(program, unwanted):
    command = [sys.executable, "-c", f"{program}\nimport sys; print(*sys.modules, file=sys.stderr)"]
    loaded = set(subprocess.run(command, capture_output=True, text=True, check=True, timeout=120).stderr.split())
    assert "tautolog" in loaded
    assert not loaded & unwanted
