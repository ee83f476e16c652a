"""The one person who runs the cluster, with Tautolog's commands alone. `cluster health` runs all the time, and must tell the truth."""

import json
import subprocess
import time

from support.command import command
from support.served import Program
from tautolog.local.python import TAUTOLOG

NOTICE_S = 15
"""How long `cluster health` may stay green after a fault that does not end a process."""
PATIENCE_S = 180
"""How long healing, or a command, may take."""


class Administrator:
    def __init__(self, site):
        self._site = site
        self.diary = []
        """The time and the text of each event."""

    def note(self, text):
        self.diary.append((time.monotonic(), text))
        self.say(f"{self.diary[-1][0] - self.diary[0][0]:6.0f} s  {text}")

    def say(self, text):
        print(text, flush=True)  # noqa: T201  # the output of the test tells what happened when

    def ask(self, *arguments):
        """Run a short command, and return its output."""
        code, text = command(*arguments, "--bootstrap", self._site.bootstrap)
        assert code == 0, text
        return text

    def read(self, *arguments):
        return json.loads(self.ask(*arguments, "--json"))

    def do(self, *arguments):
        """Run a long command. Planned work is no fault, so the cluster must stay healthy meanwhile."""
        self.note(f"tautolog {' '.join(arguments)}")
        deadline = time.monotonic() + PATIENCE_S
        line = [*TAUTOLOG, *arguments, "--bootstrap", self._site.bootstrap]
        with Program(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
            while process.poll() is None:
                assert time.monotonic() < deadline
                self.stays_green(0)
            assert process.returncode == 0, process.stdout.read()

    def errors(self):
        """Wait a second, and return the problems that make `cluster health` red."""
        time.sleep(1)
        self._site.sample()
        code, text = command("cluster", "health", "--json", "--bootstrap", self._site.bootstrap)
        errors = [problem for problem in json.loads(text)["problems"] if problem["severity"] != "warning"]
        assert code == (1 if errors else 0), text
        return errors

    def stays_green(self, seconds):
        deadline = time.monotonic() + seconds
        while True:
            errors = self.errors()
            assert not errors, errors
            if time.monotonic() > deadline:
                return

    def turns_red(self):
        self.until(self.errors, "health is red", NOTICE_S)

    def stays_red(self, seconds, node):
        """The fault of this node lasts. `cluster health` must be red all the time, and name the node."""
        deadline, named = time.monotonic() + seconds, set()
        while time.monotonic() < deadline:
            errors = self.errors()
            assert errors, "health is green"
            named.update(one for error in errors for one in error["nodes"])
        assert node in named, errors

    def turns_green(self):
        """Wait for `cluster health`. At that moment, the other commands must show that all is well."""
        self.until(lambda: not self.errors(), "health is green")
        for partition in self.partitions():
            assert sorted(partition["isr"]) == sorted(partition["replicas"]), partition
        for node in self.voters():
            # Only the id of the directory shows that it is this disk that votes, and not a lost one.
            marker = (self._site.disks[node["node"]].files / "meta.properties").read_text(encoding="utf-8")
            assert node["counts"], node
            assert node["directory"] is None or f"directory.id={node['directory']}\n" in marker, (node, marker)

    def until(self, condition, what, seconds=PATIENCE_S):
        deadline = time.monotonic() + seconds
        while not condition():
            assert time.monotonic() < deadline, f"not in time: {what}; {self.errors()}"
            time.sleep(0.2)
        self.note(what)

    def partitions(self, *topics):
        names = topics or [topic["topic"] for topic in self.read("topic", "list")]
        return [partition for topic in self.read("topic", "describe", *names) for partition in topic["partitions"]]

    def voters(self):
        return [node for node in self.read("cluster", "voters") if node["role"] == "voter"]

    def controller(self):
        (leader,) = (node["node"] for node in self.voters() if node["state"] == "leader")
        return leader
