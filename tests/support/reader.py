"""Follows a page of the manual from top to bottom in the current folder, as a reader does: `python reader.py PAGE`.

An `sh` block runs command by command. Each must exit with 0, or with N if its comment says `exit code N`. A `text` block is the whole
output of the block before it, and `…` in it stands for any text. Each other block needs a mark in the line before it, such as
`<!-- file: shop.py -->`:

| mark | block | the reader |
|---|---|---|
| `file: NAME`, `append: NAME` | any | writes it to the file, or to its end |
| `edit: NAME` | `diff` | changes the file |
| `start: NAME` | `sh` | runs it in another terminal, and leaves it running; a `text` block after it is a part of its output |
| `ready`, beside `start` | `sh` | waits for the line with which `tautolog serve` says that it is ready |
| `output: NAME` | `text` | waits until this terminal has printed it |
| `repeat` | `sh` | runs it until it prints the `text` block after it, because a program in another terminal needs time |
| `host: NAME, …` | any | does it on each of these hosts (`hosts.py`), which other hosts know as `NAME.example.com` |
| `copy: FROM TO` | none | carries a file to another host; each path begins with the name of a host |
| `check: NAME` | none | follows `tests/interop/docs/checks/NAME.md`, with steps that a user need not take |
| `numbers vary` | `text` | accepts other numbers |
| `stop: NAME` | none | presses Ctrl-C in this terminal; the program must exit with 0, or as a mark `exit code: N` says |
| `not run: REASON` | any | cannot do this here, or it is only an example |

`;` separates two marks. `HOST` in a mark stands for each name of `host`.
With `--other-ports`, free ports replace those of the page.
"""

import os
import re
import runpy
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, chdir, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

if __package__:
    from support.hosts import Hosts
else:  # as a script, it adds nothing to the path of the programs that it starts
    Hosts = runpy.run_path(str(Path(__file__).with_name("hosts.py")))["Hosts"]

TIMEOUT_S = 300
STEP = re.compile(r"^(?:<!-- ([^\n]*) -->\n)?```(\w*)\n(.*?)^```$|^<!-- ([^\n]*) -->$", re.DOTALL | re.MULTILINE)
LANGUAGES = {"edit": "diff", "start": "sh", "ready": "sh", "repeat": "sh", "output": "text", "numbers vary": "text"}
CHECKS = Path(__file__).parents[1] / "interop/docs/checks"
"""The commands of a check find this folder in `$CHECKS`."""
PORTS = (6379, 8080, 8081, 9092, 9093, 9094, 9095, 9100, 9404, 9405, 9406)


class PageError(Exception):
    """The page does not work as it is written."""


class Step(NamedTuple):
    line: int
    marks: dict[str, str]
    language: str | None
    text: str


READY = Step(0, {}, "text", "tautolog: ready on …\n")


def steps(page):
    """The blocks and marks of a page, in order. Raises `PageError` for one that the reader does not understand."""
    found = []
    for match in STEP.finditer(page):
        comment = match[1] or match[4] or ""
        parts = [comment] if comment.startswith("not run") else filter(None, comment.split("; "))
        marks = dict(part.partition(": ")[::2] for part in parts)
        step = Step(page.count("\n", 0, match.start()) + 1, marks, match[2], match[3] or "")
        if problem := _problem(step, found[-1] if found else None, page[: match.start()]):
            raise PageError(f"line {step.line}: {problem}")
        if "check" in marks:
            found += steps((CHECKS / f"{marks['check']}.md").read_text(encoding="utf-8"))
        else:
            found.append(step)
    if hidden := re.search(r"^[ >]*(```|~~~)", STEP.sub("", page), re.MULTILINE):
        raise PageError(f"a block is indented, or has an unknown form: {hidden[0]}")
    return found


def _problem(step, previous, text_before):
    if step.language is None:
        alone = set(step.marks) - {"exit code", "host"} in ({"stop"}, {"copy"}, {"check"})
        return None if alone else "only `stop`, `copy` and `check` may stand without a block"
    for mark, value in step.marks.items():
        if mark in {"file", "append", "edit"} and f"`{value}`" not in text_before:
            return f"the text does not name the file {value}"
        if mark not in {"file", "append", "host", "not run"} and LANGUAGES.get(mark) != step.language:
            return f"`{mark}` is no mark for this block"
        if mark == "ready" and "start" not in step.marks:
            return "`ready` needs `start`"
        if not value and mark not in {"ready", "repeat", "numbers vary"}:
            return f"`{mark}` needs a name or a reason"
    if _follows_command(step):
        return None if previous and previous.language == "sh" else "this output belongs to no command"
    return None if step.marks.keys() - {"host"} or step.language == "sh" else "this block needs a mark"


def hosts_of(step):
    return step.marks["host"].split(", ") if "host" in step.marks else []


def _follows_command(step):
    return step.language == "text" and set(step.marks) <= {"numbers vary"}


def shows(shown, output, *, whole):
    """Whether the output is what the `text` block shows. The width of white space does not count."""
    pattern = re.escape(" ".join(shown.text.split()))
    pattern = re.sub(r"(?:\\ )?…(?:\\ )?", ".*?", pattern)
    if "numbers vary" in shown.marks:
        pattern = re.sub(r"\d+(?:\\\.\d+)?", r"[\\d.]+", pattern)
    return bool((re.fullmatch if whole else re.search)(pattern, " ".join(output.split())))


class Terminal:
    """One command in a process group of its own, with its output in a file."""

    def __init__(self, script, log, prefix=()):
        self.log = log
        with log.open("wb") as file:
            self.process = subprocess.Popen(
                [*prefix, "bash", "-o", "pipefail", "-c", script],
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                start_new_session=True,
            )

    def output(self):
        return self.log.read_text(encoding="utf-8", errors="replace")

    def finish(self, expected=0):
        """Wait for the end, check the exit code, and return the output."""
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(TIMEOUT_S)
        if self.process.returncode != expected:
            raise PageError(f"exit code {self.process.returncode}, not {expected}:\n{self.output()}")
        return self.output()

    def wait_until_it_shows(self, shown):
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            over = self.process.poll() is not None or time.monotonic() > deadline
            if shows(shown, self.output(), whole=False):
                return
            if over:
                raise PageError(f"the page shows\n{shown.text}but the terminal has\n{self.output()}")
            time.sleep(0.02)

    def press_ctrl_c(self):
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGINT)

    def close(self):
        self.press_ctrl_c()
        try:
            self.process.wait(TIMEOUT_S)
        except subprocess.TimeoutExpired:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()


class Reader:
    """Takes the steps of one page. `cleanup` ends the terminals that it has opened."""

    def __init__(self, cleanup):
        self.cleanup = cleanup
        self.notes = Path(cleanup.enter_context(TemporaryDirectory()))
        self.folder = Path.cwd()
        self.terminals = {}
        self.running = []
        self.host = ""
        self.prefix = []
        """Leads to the host of the current step."""

    def follow(self, page):
        found = steps(page)
        names = {host: [f"{host}.example.com"] for step in found for host in hosts_of(step)}
        hosts = self.cleanup.enter_context(Hosts(names)) if names else None
        for host in names:
            Path(host).mkdir()
        for step, following in zip(found, [*found[1:], None], strict=True):
            if "not run" in step.marks or _follows_command(step):
                continue
            try:
                for host in hosts_of(step) or [""]:
                    self.host = host
                    with chdir(Path(host)):
                        self.prefix = hosts.prefix(host, Path.cwd()) if host else []
                        self.take(step, following if following and _follows_command(following) else None)
            except PageError as error:
                raise PageError(f"line {step.line}:\n{step.text}{error}") from None
        for name in self.running[::-1]:
            self.stop(name)

    def take(self, step, shown):
        match {mark: value.replace("HOST", self.host) for mark, value in step.marks.items()}:
            case {"copy": paths}:
                shutil.copy(*(self.folder / path for path in paths.split()))
            case {"file": name}:
                Path(name).write_text(step.text, encoding="utf-8")
            case {"append": name}:
                Path(name).write_text(f"{Path(name).read_text(encoding='utf-8')}\n\n{step.text}", encoding="utf-8")
            case {"edit": name}:
                edit(Path(name), step.text)
            case {"start": name}:
                if name in self.running:
                    raise PageError(f"{name} is still running")
                self.running.append(name)
                self.terminals[name] = self.open(f"exec {step.text}")
                if "ready" in step.marks:
                    self.terminals[name].wait_until_it_shows(READY)
                if shown:
                    self.terminals[name].wait_until_it_shows(shown)
            case {"output": name}:
                self.terminals[name].wait_until_it_shows(step)
            case {"stop": name}:
                self.stop(name, int(step.marks.get("exit code", 0)))
            case _:
                self.run(step, shown)

    def open(self, script):
        log = self.notes / f"{len(list(self.notes.iterdir()))}.log"
        terminal = Terminal(script, log, self.prefix)
        self.cleanup.callback(terminal.close)
        return terminal

    def stop(self, name, code=0):
        self.running.remove(name)
        self.terminals[name].press_ctrl_c()
        self.terminals[name].finish(code)

    def run(self, step, shown):
        deadline = time.monotonic() + (TIMEOUT_S if "repeat" in step.marks else 0)
        while True:
            try:
                output = "".join(map(self.type, re.split(r"(?<!\\)\n", step.text.strip())))
                if shown is None or shows(shown, output, whole=True):
                    return
                problem = PageError(f"the page shows\n{shown.text}but the commands print\n{output}")
            except PageError as error:
                problem = error
            if time.monotonic() > deadline:
                raise problem
            time.sleep(0.2)

    def type(self, command):
        """Run a command in the reader's main terminal on this host, which keeps exported variables."""
        file = self.notes / f"{self.host}.exports"
        file.touch()
        exports = shlex.quote(str(file))
        code = re.search(r"#.*exit code (\d+)", command)
        script = f". {exports}\n{command}\ncode=$?; export -p > {exports}; exit $code"
        return self.open(script).finish(int(code[1]) if code else 0)


def edit(path, diff):
    lines = diff.splitlines()
    old, new = ("".join(f"{line[1:]}\n" for line in lines if not line.startswith(sign)) for sign in "+-")
    text = path.read_text(encoding="utf-8")
    if text.count(old) != 1:
        raise PageError(f"{path} has these lines {text.count(old)} times")
    path.write_text(text.replace(old, new), encoding="utf-8")


def with_other_ports(page, cleanup):
    """Give the page and the commands' defaults ports that are free. Neighbours stay neighbours, as `--brokers` needs them."""
    span = 120  # the nodes of `--brokers` also listen 100 ports higher
    for first in range(20_000, 30_000, span):  # below the ports that the kernel hands out
        with suppress(OSError), ExitStack() as taken:
            for port in range(first, first + span):
                last = taken.enter_context(socket.create_server(("127.0.0.1", port)))
            cleanup.enter_context(last.dup())  # this one stays open, so that other readers take other ports
            break
    ports = {str(port): str(first + number) for number, port in enumerate(PORTS)}
    ports |= {str(port + 101): str(int(ports[str(port)]) + 101) for port in range(9092, 9096)}
    os.environ["TAUTOLOG_BOOTSTRAP"] = f"127.0.0.1:{ports['9092']}"
    page = re.sub(
        r"^tautolog serve(?!.*--(listen|config) )", r"\g<0> --listen 127.0.0.1:9092", page, flags=re.MULTILINE
    )
    return re.sub(rf"\b({'|'.join(ports)})\b", lambda port: ports[port[0]], page)


def main(path, *options):
    page = Path(path).read_text(encoding="utf-8")
    os.environ["CHECKS"] = str(CHECKS)
    signal.signal(
        signal.SIGINT, signal.default_int_handler
    )  # if it were ignored, as in a background job, Ctrl-C would reach no program
    with ExitStack() as cleanup:
        try:
            Reader(cleanup).follow(with_other_ports(page, cleanup) if "--other-ports" in options else page)
        except PageError as error:
            sys.exit(f"{path}: {error}")


if __name__ == "__main__":
    main(*sys.argv[1:])
