"""`make test` must pass on macOS, which has no /proc."""

import ast
import re
from pathlib import Path

from support.quick import SLOW_FILE, starts_processes

TESTS = Path(__file__).parents[1]
FOLDERS_WITH_QUICK_TESTS = "conformance", "interop", "properties", "simulation", "unit"
SKIPPED = r"(mark\.skipif|on_linux)"


def test_no_quick_test_or_fixture_reads_proc_without_a_skip_mark():
    unmarked = []
    for path in (path for folder in FOLDERS_WITH_QUICK_TESTS for path in (TESTS / folder).rglob("*.py")):
        text = path.read_text("utf-8")
        if '"/proc' in text and not re.search(rf"(?m)^pytestmark = .*{SKIPPED}", text):
            is_slow_file = starts_processes(path.relative_to(TESTS.parent).as_posix()) or SLOW_FILE.search(text)
            for statement in ast.parse(text).body:
                source = ast.unparse(statement)
                is_slow = (is_slow_file or "mark.slow" in source) and "mark.quick" not in source
                if "'/proc" in source and not is_slow and not re.search(SKIPPED, source):
                    unmarked.append(f"{path.relative_to(TESTS)}:{statement.lineno}")
    assert unmarked == []
