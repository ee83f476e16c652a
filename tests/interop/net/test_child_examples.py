"""The tests in `examples/child_broker/` pass with their own runners."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from support import drivers
from support.served import wait_for

EXAMPLES = drivers.ROOT / "examples" / "child_broker"
JUNIT = ["org.junit.platform.console.ConsoleLauncher", "execute", "--fail-if-no-tests", "--select-class=OrdersTest"]
RUNNERS = {
    "java": ([*drivers.JAVA, "-cp", f"{drivers.BUILT}/jars/*:{drivers.BUILT}", *JUNIT], "1 tests successful"),
    "go": ([drivers.BUILT / "orders.test", "-test.v"], "--- PASS: TestOrderArrives"),
    "js": (["npm", "test", "--prefix", EXAMPLES / "node", "--", "--no-cache"], "1 passed"),
}


@pytest.mark.parametrize("language", RUNNERS)
def test_example_passes_and_leaves_no_data(language, tmp_path):
    drivers.build()
    command, passed = RUNNERS[language]
    variables = {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}", "TMPDIR": str(tmp_path)}
    done = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)
    assert (done.returncode, passed in done.stdout + done.stderr) == (0, True), done.stdout + done.stderr
    wait_for(lambda: not list(tmp_path.glob("tautolog-*")))
