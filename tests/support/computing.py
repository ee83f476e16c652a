"""A worker whose handler runs in processes. They import this module, and the value of a message says what the handler does."""

from __future__ import annotations

import ctypes
import dataclasses
import faulthandler
import logging
import os
import re
import subprocess
import sys
import threading
import time
from pathlib import Path

from tautolog.worker import Message, Reject, Retry, Worker

worker = Worker("computing", store="memory:")


@dataclasses.dataclass
class Task:
    does: str
    out: str
    bootstrap: str
    number: int = 0


class Later(Retry):
    """Pickle cannot load it, because its constructor has other arguments."""

    def __init__(self, *, code):
        super().__init__(f"code {code}", after=0)


class PriceError(Exception):
    def __init__(self, article):
        super().__init__(f"no price for {article}")


def compute(message: Message[Task]):
    task = message.data
    worker.send(task.out, {"number": task.number, "pid": os.getpid(), "attempt": message.attempt}, key=message.key)
    match task.does:
        case "raises":
            raise PriceError("tea")
        case "holds a lock":
            raise Reject("locked", threading.Lock())
        case "later" if message.attempt == 1:
            raise Later(code=7)
        case "exits":
            sys.exit(3)
        case "crashes":
            faulthandler.disable()
            ctypes.string_at(0)
        case "hangs":
            print("busy", os.getpid(), flush=True)  # noqa: T201  # a test waits for it
            re.match(r"(a+)+$", "a" * 100 + "b")  # it keeps the GIL
        case "waits":
            print("busy", os.getpid(), flush=True)  # noqa: T201  # same
            while not Path("go").exists():
                time.sleep(0.01)
        case "starts a program" | "starts a program and crashes":
            program = subprocess.Popen(["sleep", "60"])
            Path(f"{task.number}.pid").write_text(str(program.pid), encoding="utf-8")
            if task.does.endswith("crashes"):
                os._exit(1)
            program.wait()
        case "logs":
            logging.getLogger("shop").info("sold")
            print("busy", os.getpid(), flush=True)  # noqa: T201  # same
        case "reads the state":
            return message.state
        case "sends with another worker":
            Worker("other", bootstrap=task.bootstrap).send(task.out, {"number": -2})
        case "uses the transaction":
            message.transaction.send(task.out, {"number": -1})
    return threading.Lock()  # a result is not pickled
