"""`tautolog serve -- COMMAND` gives a command a broker, and leaves nothing behind."""

import os
import pty
import signal
import subprocess
import sys

import pytest

from support.served import Program, is_alive, wait_for
from tautolog.local.ports import free_port
from tautolog.local.python import TAUTOLOG

SERVE = [*TAUTOLOG, "serve", "--dev"]
LOGIN = """
import os, signal, sys
output = os.dup(1)
os.login_tty(0)
os.dup2(output, 1)
signal.signal(signal.SIGINT, signal.SIG_DFL)  # tests that run in the background ignore it
os.execv(sys.argv[1], sys.argv[1:])
"""
WITH_SIGHUP = """
import os, signal, sys
signal.signal(signal.SIGHUP, signal.SIG_DFL)  # `nohup` ignores it, and then a shell cannot trap it
os.execv(sys.argv[1], sys.argv[1:])
"""
AWAITS_SIGNALS = """
import os, signal, socket, sys
awaited = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}
signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
print(os.getpid(), flush=True)
while (number := signal.sigwait(awaited)) != signal.SIGTERM:
    socket.create_connection(os.environ["KAFKA_BOOTSTRAP_SERVERS"].split(":")).close()
    print(number.name, flush=True)
sys.exit(9)
"""


@pytest.fixture(autouse=True)
def temporary_data(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))


def run(*words, text=""):
    return subprocess.run([*SERVE, *words], input=text, capture_output=True, text=True, check=False)


def test_command_gets_the_addresses_and_the_streams_and_decides_the_exit_code(tmp_path):
    script = """test "$KAFKA_BOOTSTRAP_SERVERS $SCHEMA_REGISTRY_URL" = "{bootstrap} {schema_registry}" &&
        test "$TAUTOLOG_BOOTSTRAP" = {bootstrap} && "$@" produce orders >&2 && "$@" consume orders && exit 7"""
    done = run("--topic=orders", "--registry=127.0.0.1:0", "--", "sh", "-c", script, "--", *TAUTOLOG, text="tea\n")
    assert (done.returncode, done.stdout, list(tmp_path.iterdir())) == (7, "tea\n", []), done.stderr


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (["echo"], 64, "unexpected extra argument"),
        (["--", "echo a"], 127, "sh -c"),
        (["--", os.devnull], 126, "cannot be run"),
        (["--topic=a:0", "--", "echo"], 64, "0 is not a number from 1"),
        (["--", "echo", "{schema_registry}"], 64, "needs --registry"),
        (["--", "sh", "-c", "kill $$"], 143, ""),
    ],
)
def test_failure_has_its_exit_code(words, code, message, tmp_path):
    done = run(*words)
    assert (done.returncode, done.stdout, list(tmp_path.iterdir())) == (code, "", []), done.stderr
    assert message in done.stderr


@pytest.mark.parametrize("has_terminal", [False, True])
def test_command_gets_each_signal_once_and_still_has_its_broker(has_terminal, tmp_path):
    keyboard, terminal = pty.openpty()
    command = [*[sys.executable, "-c", LOGIN] * has_terminal, *SERVE, "--", sys.executable, "-c", AWAITS_SIGNALS]
    with Program(command, stdin=terminal, stdout=subprocess.PIPE, start_new_session=not has_terminal) as serve:
        serve.stdout.readline()
        if has_terminal:
            os.write(keyboard, b"\x03")
        else:
            os.killpg(serve.pid, signal.SIGINT)
        assert serve.stdout.readline() == b"SIGINT\n"
        serve.send_signal(signal.SIGHUP)
        assert serve.stdout.readline() == b"SIGHUP\n"
        serve.terminate()
        assert (serve.stdout.read(), serve.wait(), list(tmp_path.iterdir())) == (b"", 9, [])
    os.close(keyboard)
    os.close(terminal)


def test_kill_leaves_no_command_no_broker_and_no_data(tmp_path):
    script = "trap echo HUP; (trap '' HUP; exec sh -c 'echo $$; exec sleep 200') & wait; wait"
    words = [sys.executable, "-c", WITH_SIGHUP, *SERVE, "--brokers=2", "--", "sh", "-c", script]
    with Program(words, stdout=subprocess.PIPE, start_new_session=True) as serve:
        pids = [int(serve.stdout.readline()), *(int(file.read_text()) for file in tmp_path.glob("*/data/*/pid"))]
        serve.send_signal(signal.SIGHUP)
        serve.stdout.readline()  # it passes signals on, so it has finished the start of the command
        serve.kill()
    assert len(pids) == 3
    wait_for(lambda: not any(map(is_alive, pids)) and not any(tmp_path.iterdir()))


@pytest.mark.parametrize("options", [[], ["--brokers", "1"]])
def test_other_output_of_the_broker_goes_to_standard_error(options):
    done = run(*options, "--ready-file", "/dev/stdout", "--", "echo", "tested")
    assert (done.returncode, done.stdout) == (0, "tested\n")
    assert '{"bootstrap"' in done.stderr


def test_dashes_without_a_command_serve_as_usual():
    words = [*SERVE, "--listen=127.0.0.1:0", "--child", "--"]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as serve:
        assert b"127.0.0.1" in serve.stdout.readline()
        serve.terminate()
        assert b"no command follows" in serve.communicate()[1]


def test_each_real_server_that_the_command_inherits_is_named(monkeypatch):
    port = free_port()
    real = {
        "KAFKA_BROKERS": f"staging.invalid:{port}",
        "KAFKA_SERVERS": f"staging.invalid:{port},localhost:{port}",
        "SCHEMA_REGISTRY_URL": "https://staging.invalid",
    }
    harmless = {"KAFKA_URL": f"PLAINTEXT://localhost:{port}", "KAFKA_ADDR": "staging.invalid:9092"}
    for name, value in (real | harmless).items():
        monkeypatch.setenv(name, value)
    done = run(f"--listen=127.0.0.1:{port}", "--", "env", "KAFKA_ADDR={bootstrap}", "true")
    assert done.returncode == 0, done.stderr
    assert [name for name in real | harmless if f"env {name}=" in done.stderr] == list(real)


def test_ctrl_c_that_ends_the_command_also_ends_the_calling_script(tmp_path):
    keyboard, terminal = pty.openpty()
    script = ["/bin/bash", "-c", '"$@"; echo next', "--", *SERVE, "--", "cat"]
    with Program([sys.executable, "-c", LOGIN, *script], stdin=terminal, stdout=subprocess.PIPE) as bash:
        os.write(keyboard, b"runs\n")
        assert bash.stdout.readline() == b"runs\n"
        os.write(keyboard, b"\x03")
        assert (bash.stdout.read(), bash.wait(), list(tmp_path.iterdir())) == (b"", -signal.SIGINT, [])
    os.close(keyboard)
    os.close(terminal)
