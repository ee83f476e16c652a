"""`python -m tools.releases CHECKOUT COMMIT` stores the description of a release, and small files that its own code writes."""

import os
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from tools.releases import (
    FOLDERS,
    STORED,
    commands,
    files,
    outputs,
    programs,
    python,
    read_descriptions,
    write_descriptions,
)

if __name__ == "__main__":
    release, target = Path(sys.argv[1]).resolve(), STORED / sys.argv[2]
    path = os.pathsep.join(str(release / name) for name in FOLDERS)
    if os.environ.get("PYTHONPATH") != path:
        os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONPATH": path})  # noqa: S606  # this program again
    target.mkdir(parents=True, exist_ok=True)
    facts = {*commands.command_line(), *commands.names(), *python.interface(python.offered())}
    for describe in (outputs.local, outputs.served, outputs.long):
        with TemporaryDirectory() as folder:
            facts.update(describe(Path(folder)))
    write_descriptions(read_descriptions() | {target.name: facts})
    with TemporaryDirectory() as folder:
        files.write(Path(folder), target)
    programs.write(release, target)
