"""`python slow_disk.py SWITCH serve …` is `tautolog serve …` on a slow disk.

While the file SWITCH exists, the page cache has nothing of the topic `old`, and each read of its files takes `READ_S`.
"""

from __future__ import annotations

import errno
import os
import runpy
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

READ_S = 0.5


def main() -> None:
    switch = Path(sys.argv.pop(1))

    def slowed(read: Callable[..., Any]) -> Callable[..., Any]:
        def slow(descriptor: int, wanted: Any, position: int, *flags: int) -> Any:
            if switch.exists() and Path(f"/proc/self/fd/{descriptor}").readlink().parent.name.startswith("old-"):
                if flags and flags[0] & os.RWF_NOWAIT:
                    raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))
                time.sleep(READ_S)
            return read(descriptor, wanted, position, *flags)

        return slow

    os.pread, os.preadv = slowed(os.pread), slowed(os.preadv)
    runpy.run_module("tautolog", run_name="__main__")


if __name__ == "__main__":
    main()
