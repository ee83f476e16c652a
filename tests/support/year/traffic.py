"""The clients of a year: `tautolog record`, and `tautolog produce` on a topic with small retention and on a compacted one."""

import json
import subprocess
import threading
import time
from contextlib import ExitStack, suppress

from support.served import TIMEOUT_S, Program, wait_for
from support.sizes import size
from tautolog.local.python import TAUTOLOG

RECORDED_A_SECOND = size(10, 200)
RECORDED_CLIENTS = size(1, 2)
"""The number of producers, and that of consumers."""
LINES_A_SECOND = 50
WRITES_A_SECOND = size(1, 5)
"""The brokers spend their time on requests, and hardly on bytes. Retention and compaction need only the bytes."""
KEYS = 300
CHECK_S = 1800
"""How long `tautolog record` may take to read everything again and to check it."""


def line(number):
    """Line `number` of a feed: a key, a colon, and a value of 1 KB."""
    return f"key{number % KEYS}:{number:01000}\n"


class Feed(ExitStack):
    """Sends line after line to a topic."""

    def __init__(self, bootstrap, topic):
        super().__init__()
        command = [*TAUTOLOG, "produce", topic, "--key-separator", ":", "--bootstrap", bootstrap]
        self._process = self.enter_context(Program(command, stdin=subprocess.PIPE, text=True))
        self._sent = 0
        self._stopping = threading.Event()
        self.callback(self._stopping.set)
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self):
        with suppress(BrokenPipeError):  # `finish` finds the exit code
            while not self._stopping.wait(1 / WRITES_A_SECOND):
                numbers = range(self._sent, self._sent + LINES_A_SECOND // WRITES_A_SECOND)
                self._process.stdin.write("".join(map(line, numbers)))
                self._process.stdin.flush()
                self._sent = numbers.stop

    def finish(self):
        """Return the number of lines. All of them are acknowledged."""
        self._stopping.set()
        self._thread.join()
        self._process.communicate(timeout=TIMEOUT_S)
        assert self._process.returncode == 0
        return self._sent


class Recording(ExitStack):
    def __init__(self, bootstrap, history):
        super().__init__()
        self.history = history
        options = ["--out", history, "--seconds", "86400", "--rate", str(RECORDED_A_SECOND), "--json"]
        options += ["--producers", str(RECORDED_CLIENTS), "--consumers", str(RECORDED_CLIENTS)]
        command = [*TAUTOLOG, "record", "--bootstrap", bootstrap, *options]
        self._process = self.enter_context(Program(command, stdout=subprocess.PIPE))
        # The command exits if a broker stops while it creates its topic.
        wait_for(lambda: history.exists() and history.stat().st_size)

    def finish(self):
        """Return the exit code and the report of the checkers."""
        self._process.terminate()
        report = json.loads(self._process.communicate(timeout=CHECK_S)[0])
        return self._process.returncode, report

    def slow_sends(self, seconds):
        """Return the begin and the duration of each send that took longer. All partitions get sends all the time."""
        begun, slow = {}, []
        boot = time.time() - time.monotonic()  # the history is on the wall clock
        with self.history.open(encoding="utf-8") as events:
            for event in (json.loads(text) for text in events if '"f":"send"' in text):
                if event["type"] == "invoke":
                    begun[event["process"]] = event["time"] / 1e9
                    continue
                begin = begun.pop(event["process"])
                if (duration := event["time"] / 1e9 - begin) > seconds:
                    slow.append((begin - boot, duration))
        assert not begun
        return slow
