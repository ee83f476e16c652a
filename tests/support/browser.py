"""Opens a page in the browser of this machine."""

import contextlib
import itertools
import json
import os
import shutil
import signal
import socket
import subprocess

import pytest

from support.served import TIMEOUT_S

FRAMES = "<script>requestAnimationFrame = (draw) => setTimeout(draw);</script>"
"""The browser's virtual time waits for timers but not for frames. Frames can be late on a busy machine."""


def program():
    browser = shutil.which("chromium") or shutil.which("google-chrome")
    if browser is None:
        pytest.skip("needs the browser chromium or google-chrome")
    return browser


def in_browser(folder, text):
    """The document in the browser after its script has run."""
    browser = program()
    file = folder / "page.html"
    file.write_text(text.replace("<head>", f"<head>{FRAMES}", 1), encoding="utf-8")
    options = ["--headless", "--no-sandbox", "--disable-gpu", "--enable-logging=stderr", "--v=0"]
    run = subprocess.run(
        [
            browser,
            *options,
            "--window-size=1200,900",
            f"--user-data-dir={folder / 'profile'}",
            "--virtual-time-budget=2000",
            "--dump-dom",
            file.as_uri(),
        ],
        capture_output=True,
        text=True,
        timeout=900,
        check=False,
    )
    assert "CONSOLE" not in run.stderr, [line for line in run.stderr.splitlines() if "CONSOLE" in line]
    return run.stdout


@contextlib.contextmanager
def open_tab(folder):
    """Start the browser with one `Tab`. It reads commands from descriptor 3, and answers on descriptor 4."""
    options = ["--headless", "--no-sandbox", "--disable-gpu", "--no-proxy-server", "--remote-debugging-pipe"]
    options += [f"--user-data-dir={folder}", "--host-resolver-rules=MAP *.test 127.0.0.1", "--no-startup-window"]
    command = ["sh", "-c", 'exec "$@" 3<&0 4>&0 >/dev/null 2>&1', "sh", program(), *options]
    ours, theirs = socket.socketpair()
    with ours, theirs, subprocess.Popen(command, stdin=theirs, start_new_session=True) as process:
        try:
            ours.settimeout(2 * TIMEOUT_S)
            yield Tab(ours)
        finally:
            os.killpg(process.pid, signal.SIGKILL)


class Tab:
    """Controls a page with the DevTools protocol. `errors` has its exceptions, failed requests and policy violations."""

    def __init__(self, connection):
        self.errors = []
        self._connection = connection
        self._numbers = itertools.count(1)
        self._received = b""
        self._target = {}
        target = self.call("Target.createTarget", url="about:blank")
        self._target = self.call("Target.attachToTarget", flatten=True, **target)
        self.call("Runtime.enable")
        self.call("Log.enable")
        self.call("Emulation.setFocusEmulationEnabled", enabled=True)
        self.resize(1200, 800)

    def call(self, method, **params):
        number = next(self._numbers)
        self._connection.sendall(
            json.dumps({"id": number, "method": method, "params": params, **self._target}).encode() + b"\0"
        )
        while True:
            while b"\0" not in self._received:
                self._received += self._connection.recv(1 << 20)
            text, _, self._received = self._received.partition(b"\0")
            message = json.loads(text)
            if message.get("id") == number:
                assert "error" not in message, message
                return message["result"]
            event = message.get("params", {})
            if "exceptionDetails" in event or event.get("entry", {}).get("level") == "error":
                self.errors.append(event)

    def resize(self, width, height):
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)

    def visit(self, url, text):
        """Open an address, and wait until the page shows the text."""
        self.call("Page.navigate", url=url)
        self.shows(text)

    def run(self, script):
        found = self.call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in found, (found, self.errors)
        return found["result"].get("value")

    def shows(self, text):
        """Wait until the page shows the text."""
        self.run(f"""new Promise((done, failed) => {{
            setTimeout(() => failed(document.body.innerText), {1000 * TIMEOUT_S});
            const look = () => document.body?.innerText.includes({json.dumps(text)}) ? done() : setTimeout(look, 50);
            look();
        }})""")

    def press(self, *keys):
        for key in keys:
            code = {"Enter": 13, "Tab": 9, "Escape": 27}.get(key, 0)
            text = "\r" if key == "Enter" else key if len(key) == 1 else ""
            self.call("Input.dispatchKeyEvent", type="keyDown", key=key, text=text, windowsVirtualKeyCode=code)
            self.call("Input.dispatchKeyEvent", type="keyUp", key=key, windowsVirtualKeyCode=code)
