"""`make test` must pass on macOS, which has no /proc."""

import ast
import re
from pathlib import Path

TESTS = Path(__file__).parents[1]
FOLDERS_WITH_QUICK_TESTS = "conformance", "interop/core", "properties", "simulation", "unit"
LEFT_OUT = r"(mark\.skipif|mark\.slow|on_linux)"


def test_no_quick_test_or_fixture_reads_proc_without_a_skip_mark():
    unmarked = []
    for path in (path for folder in FOLDERS_WITH_QUICK_TESTS for path in (TESTS / folder).rglob("*.py")):
        text = path.read_text("utf-8")
        if '"/proc' in text and not re.search(rf"(?m)^pytestmark = .*{LEFT_OUT}", text):
            for statement in ast.parse(text).body:
                source = ast.unparse(statement)
                if "'/proc" in source and not re.search(LEFT_OUT, source):
                    unmarked.append(f"{path.relative_to(TESTS)}:{statement.lineno}")
    assert unmarked == []
