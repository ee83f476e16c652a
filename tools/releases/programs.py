"""Collects the workers in the guides of a release, as they are written there. `tests/interop/releases` runs them."""

from __future__ import annotations

import json
import re
from pathlib import Path

_BLOCK = re.compile(r"(?ms)^(?:<!-- ([^\n]*) -->\n)?```python\n(.*?)^```$")
_IMPORT = "from tautolog.worker import Message, Worker\n"


def write(checkout: Path, target: Path) -> None:
    """Store the programs by their page and their group. A block that does not create a worker continues the previous block."""
    programs: dict[str, str] = {}
    for page in sorted((checkout / "docs" / "how-to").glob("*.md")):
        name = None
        for mark, code in _BLOCK.findall(page.read_text(encoding="utf-8")):
            if mark.startswith("not run") or not _is_complete(code):
                continue
            if group := re.search(r'(?m)^worker = Worker\("([\w-]+)"', code):
                name = f"{page.stem} {group[1]}"
                programs[name] = code if "from tautolog.worker" in code else _IMPORT + code
            elif name and "@worker.on" in code:
                programs[name] += f"\n\n{code}"
    # These are several files of a Django project, which do not run as one program.
    programs = {name: code for name, code in programs.items() if "from shop." not in code}
    if programs:
        (target / "programs.json").write_text(json.dumps(programs, indent=1) + "\n", encoding="utf-8")


def _is_complete(code: str) -> bool:
    try:
        compile(code, "a guide", "exec")
    except SyntaxError:
        return False
    return True
