"""The command `tautolog work`: wrong usage gives one sentence and exit code 64, and SIGTERM always ends the process."""

from __future__ import annotations

import itertools
import os
import subprocess
import sys

import pytest
from click.testing import CliRunner

from support.command import command
from tautolog.cli.main import tautolog

APP = """
from tautolog.worker import Worker
worker = Worker("shop")
worker.on("orders")(print)
empty = Worker("shop")
"""
numbers = itertools.count()


@pytest.fixture
def refused(tmp_path, monkeypatch):
    """Runs `tautolog work` with a new module, and returns its sentence."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr("logging.lastResort", None)  # restored afterwards

    def call(name, *options, source=APP):
        module = f"app{next(numbers)}"
        (tmp_path / f"{module}.py").write_text(source)
        result = CliRunner().invoke(tautolog, ["work", *name.replace("app", module).split(), *options])
        assert (result.exit_code, result.stderr.count("\n")) == (64, 1), result.output
        return result.stderr.replace(module, "app")

    return call


@pytest.mark.parametrize(
    ("name", "options", "sentence"),
    [
        ("app", (), "name the module and the worker in it"),
        ("application:worker", (), "there is no module"),
        ("app:other", (), "module app has no Worker named other; it has worker, empty"),
        ("app:empty", (), "worker shop has no handler"),
        ("app:empty", ("--scale", "2"), "worker shop has no handler"),
        ("app:worker", ("--scale", "5..1"), "not below MIN"),
        ("app:worker", ("--scale", "many"), "is not a number of workers or MIN..MAX"),
        ("app:worker", ("--scale", "2", "--store", "memory:"), "several workers need sqlite:///FILE, postgresql://"),
        ("app:worker", ("--store", "memory:", "--status"), "another store"),
        ("app:worker", ("--store", "mysql://me:secret@db"), "unknown store 'mysql://db'"),
        (
            "app:worker",
            ("--store", "redis://127.0.0.1/shop"),
            "the store 'redis://127.0.0.1/shop' is not redis://HOST:PORT/DB",
        ),
        ("app:worker", ("--store", "sqlite:////no/such/folder/x"), "the store /no/such/folder/x cannot be opened"),
        ("app:worker", ("--metrics", "9100"), "metrics '9100' is not HOST:PORT"),
        ("app:worker", ("--metrics", "127.0.0.1:65536"), "metrics '127.0.0.1:65536' is not HOST:PORT"),
        ("app:worker", ("--bootstrap", "127.0.0.1"), "bootstrap '127.0.0.1' is not HOST:PORT"),
        ("app:worker", ("--history", "no/such/folder"), "the history no/such/folder cannot be written"),
    ],
)
def test_wrong_usage_gives_one_sentence(refused, name, options, sentence):
    assert sentence in refused(name, *options)


@pytest.mark.parametrize(
    ("second", "options", "sentence"),
    [
        ('"shop"', (), "2 of these workers have the group shop"),
        ('"bank"', ("--scale", "1..3"), "scale 1..3 cannot serve several workers, because"),
        ('"bank", scale=2', (), "bank: scale 2 cannot serve several workers"),
        ('"bank"', ("--history", "events"), "the history events cannot serve several workers"),
        ('"bank", metrics="127.0.0.1:2"', (), "different addresses for metrics"),
        ('"bank", kafka={"acks": 1}', (), "bank: kafka={'acks': …}"),
    ],
)
def test_what_cannot_serve_several_workers_is_refused(refused, second, options, sentence):
    source = f'{APP}worker.metrics = "127.0.0.1:1"\nsecond = Worker({second})\nsecond.on("refunds")(print)'
    assert sentence in refused("app:worker app:second", *options, source=source)


@pytest.mark.parametrize(
    ("source", "sentence"),
    [
        ("import no_such_module", "ModuleNotFoundError: No module named 'no_such_module' ("),
        ("def f(:", "SyntaxError: invalid syntax (app.py, line 1)"),
        ("\n1 / 0", "app.py, line 2)"),
        (APP + 'worker.on("orders")', "app:worker: topic orders has two handlers"),
    ],
)
def test_error_in_the_module_names_its_place(refused, source, sentence):
    assert sentence in refused("app:worker", source=source)


def test_blocked_thread_does_not_prevent_the_end(broker, tmp_path):
    """The handler is a plain function that never returns."""
    (tmp_path / "app.py").write_text(f"""
import threading
from tautolog.worker import Worker
worker = Worker("blocked", bootstrap="{broker.bootstrap}", stop_seconds=0.1)
@worker.on("blocked")
def process(order):
    print("running", flush=True)
    threading.Event().wait()
""")
    commands = [sys.executable, "-m", "tautolog"]
    assert command("produce", "blocked", "--bootstrap", broker.bootstrap, stdin=b"x\n")[0] == 0
    process = subprocess.Popen([*commands, "work", "app:worker"], cwd=tmp_path, stdout=subprocess.PIPE)
    try:
        assert {process.stdout.readline().split()[0] for _ in range(2)} == {b"blocked", b"running"}
        process.terminate()
        assert process.wait(60) == 0
    finally:
        process.kill()
        process.communicate()


DJANGO_PROJECT = {
    "manage.py": "import os\nos.environ.setdefault('DJANGO_SETTINGS_MODULE', 'shop.settings')\n",
    "shop/__init__.py": "",
    "shop/settings.py": "INSTALLED_APPS = ['shop']\nLOGGING = {'version': 1}\n",
    "shop/models.py": "from django.db import models\nclass Order(models.Model): ...\n",
    "shop/tasks.py": """
from shop.models import Order
from tautolog.worker import Reject, Worker
worker = Worker("django", store="memory:")
@worker.on("django", processes=1)
def process(order):
    raise Reject(Order._meta.db_table)
""",
}


@pytest.mark.parametrize("named_by", ["manage.py", "the variable", "nothing"])
def test_django_project_is_set_up_and_its_logging_hides_no_dead_letter(broker, tmp_path, named_by):
    (tmp_path / "shop").mkdir()
    for name, text in DJANGO_PROJECT.items():
        if name != "manage.py" or named_by == name:
            (tmp_path / name).write_text(text.replace('"django"', f'"{tmp_path.name}"'))
    variable = {"DJANGO_SETTINGS_MODULE": "shop.settings" if named_by == "the variable" else ""}
    commands, bootstrap = [sys.executable, "-m", "tautolog"], ["--bootstrap", broker.bootstrap]
    if named_by != "nothing":
        assert command("produce", tmp_path.name, *bootstrap, stdin=b"x\n")[0] == 0
    work = [*commands, "work", "shop.tasks:worker", *bootstrap]
    with subprocess.Popen(work, cwd=tmp_path, env=os.environ | variable, stderr=subprocess.PIPE, text=True) as process:
        try:
            expected = "set DJANGO_SETTINGS_MODULE" if named_by == "nothing" else "dead letter after attempt 1"
            assert any(expected in line for line in process.stderr)
        finally:
            process.terminate()


def test_module_that_needs_django_halfway_registers_everything_once(tmp_path):
    head = "from shop.worker import worker\n"
    files = DJANGO_PROJECT | {
        "shop/worker.py": "from tautolog.worker import Worker\nworker = Worker('shop')\n",
        "shop/early.py": f"{head}worker.on('early')(print)\n",
        "shop/late.py": f"{head}import shop.models\nworker.on('late')(print)\n",
        "shop/tasks.py": f"{head}import shop.early\nworker.on('own')(print)\n"
        "@worker.middleware\nasync def timed(messages, call_next): ...\nimport shop.late\n",
    }
    (tmp_path / "shop").mkdir()
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    program = "from tautolog.cli.workers.work import load; w = load('shop.tasks:worker'); print(*w.subscriptions, len(w.middlewares))"
    assert subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, text=True) == "early own late 1\n"


def test_django_app_is_found_in_a_folder_that_the_settings_add(tmp_path):
    files = {name.replace("shop/", "apps/shop/"): text for name, text in DJANGO_PROJECT.items()}
    files["settings.py"] = "import sys\nsys.path.append('apps')\n" + files.pop("apps/shop/settings.py")
    files["manage.py"] = files["manage.py"].replace("shop.settings", "settings")
    (tmp_path / "apps/shop").mkdir(parents=True)
    for name, text in files.items():
        (tmp_path / name).write_text(text)

    def load(target):
        program = f"from tautolog.cli.workers.work import load; print(*load({target!r}).subscriptions)"
        return subprocess.run(
            [sys.executable, "-c", program], cwd=tmp_path, text=True, capture_output=True, check=False
        )

    assert load("shop.tasks:worker").stdout == "django\n"
    assert "there is no module shop.typo" in load("shop.typo:worker").stderr


def test_store_comes_from_a_variable_and_its_password_is_not_shown(refused, monkeypatch):
    monkeypatch.setenv("TAUTOLOG_STORE", "host=127.0.0.1 port=1 password=hunter2")
    said = refused("app:worker")
    assert "unknown store" in said
    assert "hunter2" not in said
