"""Runs the programs in README and docs. Only the address of the broker is changed."""

import os
import re
import select
import shlex
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from support.served import TIMEOUT_S, Program, wait_for

ROOT = Path(__file__).parents[3]


def python_example(page, words=""):
    """The first Python example on a page that contains these words."""
    examples = re.findall(r"^```python\n(.*?)^```", (ROOT / page).read_text(encoding="utf-8"), re.DOTALL | re.MULTILINE)
    return next(example for example in examples if words in example)


def test_readme_client(serve, tmp_path):
    broker = serve()
    program = python_example("README.md").replace("127.0.0.1:9092", broker.bootstrap)
    with Program([sys.executable, "-u", "-c", program], cwd=tmp_path, stdout=subprocess.PIPE) as client:
        assert client.stdout.readline() == b"b'alice' b'3 apples'\n"
        client.terminate()


def next_line(program):
    """The next line that a program prints. Its pipe must have no buffer, which `select` would not see."""
    assert select.select([program.stdout], [], [], TIMEOUT_S)[0], "the program printed nothing in time"
    return program.stdout.readline()


@pytest.mark.parametrize("options", [[], ["--scale", "2"]])
def test_worker(serve, tmp_path, monkeypatch, options):
    broker = serve()
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    (tmp_path / "shop.py").write_text(python_example("docs/how-to/write-a-worker.md"), encoding="utf-8")
    tautolog, environment = [sys.executable, "-m", "tautolog"], {**os.environ, "TAUTOLOG_BOOTSTRAP": broker.bootstrap}
    work = [*tautolog, "work", "shop:worker", *options]
    with Program(work, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, bufsize=0) as worker:
        assert next_line(worker).startswith(b"order-processor is ready: orders from ")
        order = b'{"id": 1, "amount": 20}\n'
        subprocess.run([*tautolog, "produce", "orders"], env=environment, input=order, check=True, timeout=TIMEOUT_S)
        assert next_line(worker) == b"None {'id': 1, 'amount': 20}\n"
        worker.terminate()


def test_inbox(serve, tmp_path):
    broker = serve()
    program = python_example("docs/how-to/write-a-worker.md", "inbox")
    (tmp_path / "shop.py").write_text(f"from tautolog.worker import Message, Worker\n{program}", encoding="utf-8")
    tautolog, environment = [sys.executable, "-m", "tautolog"], {**os.environ, "TAUTOLOG_BOOTSTRAP": broker.bootstrap}
    payments = b"".join(b'{"key": "alice", "value": "{\\"amount\\": %d}"}\n' % amount for amount in (20, 5))
    produce = [*tautolog, "produce", "payments", "--json"]
    subprocess.run(produce, env=environment, input=payments, check=True, timeout=TIMEOUT_S)
    with closing(sqlite3.connect(tmp_path / "accounts.db", isolation_level=None)) as accounts:
        accounts.execute("CREATE TABLE accounts (id TEXT, balance INTEGER)")
        accounts.execute("INSERT INTO accounts VALUES ('alice', 0)")
        with Program([*tautolog, "work", "shop:worker"], cwd=tmp_path, env=environment) as worker:
            wait_for(lambda: accounts.execute("SELECT balance FROM accounts").fetchone() == (25,))
            worker.terminate()


def test_topic_as_a_queue(serve, tmp_path):
    broker, page = serve(), "docs/how-to/use-a-topic-as-a-queue.md"
    create, dead, work = (
        python_example(page, word).replace("127.0.0.1:9092", broker.bootstrap)
        for word in ("AdminClient", "dlq.jobs", "ShareConsumer")
    )
    subprocess.run([sys.executable, "-c", create + dead], cwd=tmp_path, check=True, timeout=TIMEOUT_S)
    environment = {**os.environ, "TAUTOLOG_BOOTSTRAP": broker.bootstrap}
    produce = [sys.executable, "-m", "tautolog", "produce", "jobs"]
    subprocess.run(produce, env=environment, input=b"21\nhello\n", check=True, timeout=TIMEOUT_S)
    with Program([sys.executable, "-u", "-c", work], cwd=tmp_path, stdout=subprocess.PIPE) as worker:
        assert sorted(worker.stdout.readline() for _ in range(2)) == [b"42\n", b"not a number\n"]
        consume = [sys.executable, "-m", "tautolog", "consume", "dlq.jobs", "--follow", "--max", "1"]
        assert subprocess.check_output(consume, env=environment, timeout=TIMEOUT_S) == b"hello\n"
        worker.terminate()


def commands(page):
    """The `tautolog` commands in the part of a page that needs a running broker."""
    text = (ROOT / page).read_text(encoding="utf-8").split("## 3.")[1].split("## 4.")[0]
    blocks = re.findall(r"^```sh\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
    return [line for block in blocks for line in block.splitlines()]


def test_tutorial_commands(serve, tmp_path):
    broker, printed = serve(), []
    tautolog = f"{shlex.quote(sys.executable)} -m tautolog"
    for command in commands("docs/tutorial/first-ten-minutes.md"):
        result = subprocess.run(
            command.replace("tautolog", tautolog),
            shell=True,
            cwd=tmp_path,
            env={**os.environ, "TAUTOLOG_BOOTSTRAP": broker.bootstrap},
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert (result.returncode, result.stderr) == (0, ""), command
        printed.append(result.stdout)
    assert re.fullmatch(r"partition \d, offset 0, key alice: 3 apples\n", printed[2])
    assert printed[3:5] == ["3 apples\n", ""]
