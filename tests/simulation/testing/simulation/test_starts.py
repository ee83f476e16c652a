"""Each start of a host is a new process: nothing of an earlier one is left, in the application, in its libraries or in Python."""

from __future__ import annotations

import logging
import resource
import sys
import time
from pathlib import Path

import pytest

from support.simulated_projects import other_doubts
from support.sizes import size
from tautolog.testing.simulation.runtime import application

pytestmark = pytest.mark.slow


def outputs(project, **programs):
    """Start each module twice on its own host, with a kill between. Return the lines that each start has given to `note`."""
    project.write(
        **{name: f"import time\nfrom notes import note\n{text}\ntime.sleep(99)" for name, text in programs.items()}
    )
    project.write(
        notes="import sys\ndef note(value):\n    with open('notes', 'a') as file: print(sys.argv[0], value, file=file)"
    )
    found = project.root / ".found"

    def test(world):
        hosts = [world.host(name).run(name) for name in programs]
        for host in (None, *hosts):
            if host:
                host.restart()
            time.sleep(0.3)
        found.write_text(Path("notes").read_text())
        assert all(host.is_running for host in hosts)

    report = project.explore(test)
    assert (report.failure, other_doubts(report)) == ("", [])
    lines = [line.split(" ", 1) for line in found.read_text().splitlines()]
    return {name: [value for file, value in lines if Path(file).stem == name] for name in programs}


REGISTERING = {
    "with_blinker": """
from blinker import signal
signal("ordered").connect(note)
signal("ordered").connect(lambda order: note(order), weak=False)
note(len(signal("ordered").receivers) == 2)
""",
    "with_pydantic_1": """
from pydantic.v1 import BaseModel, validator
class Order(BaseModel):
    id: int
    @validator("id")
    def check(cls, value):
        return value
note(Order(id="1").id == 1)
""",
    "with_compiled_yaml": """
import yaml
note("!order" not in yaml.CSafeLoader.yaml_constructors and yaml.load("a: 1", yaml.CSafeLoader) == {"a": 1})
yaml.CSafeLoader.add_constructor("!order", print)
""",
    "with_compiled_avro": """
import io, fastavro
is_new = "int-order" not in fastavro.read.LOGICAL_READERS
fastavro.read.LOGICAL_READERS["int-order"] = print
try:
    fastavro.schemaless_reader(io.BytesIO(b"\\0"), "int", "string")
except fastavro.read.SchemaResolutionError:
    note(is_new)
""",
}


def test_libraries_start_afresh_also_if_the_test_has_imported_them(project):
    import pydantic.v1  # noqa: F401  # the test has it, and not blinker
    import yaml  # noqa: F401  # the same for a compiled one

    assert outputs(project, **REGISTERING) == {name: ["True", "True"] for name in REGISTERING}


STATE = {
    "os.environ": ("'A' in os.environ", "os.environ['A'] = 'a'"),
    "sys.path": ("'/a' in sys.path", "sys.path.append('/a')"),
    "sys.modules": ("'a' in sys.modules", "sys.modules['a'] = os"),
    "sys.excepthook": ("sys.excepthook is print", "sys.excepthook = print"),
    "builtins": ("hasattr(builtins, '_a')", "builtins._a = 1"),
    "function of a common library": ("redis.from_url is print", "redis.from_url = print"),
    "method of a common library": ("redis.Redis.ping.__name__ == 'changed'", "redis.Redis.ping = changed"),
    "recursion limit": ("sys.getrecursionlimit() == 4321", "sys.setrecursionlimit(4321)"),
    "socket timeout": ("socket.getdefaulttimeout()", "socket.setdefaulttimeout(5)"),
    "umask": ("os.umask(0o22) == 0o77", "os.umask(0o77)"),
    "signal": ("signal.getsignal(15) is print", "signal.signal(15, print)"),
    "warnings": ("warnings.filters[0][2] is BytesWarning", "warnings.simplefilter('error', BytesWarning)"),
    "csv": ("'a' in csv.list_dialects()", "csv.register_dialect('a')"),
    "gc": ("max in gc.callbacks", "gc.callbacks.append(max)"),
    "copyreg": ("range in copyreg.dispatch_table", "copyreg.pickle(range, print)"),
    "sqlite3": ("'A' in sqlite3.converters", "sqlite3.register_converter('a', print)"),
    "mimetypes": ("mimetypes.guess_type('a.a1')[0]", "mimetypes.add_type('a/a', '.a1')"),
    "codecs": ("has_codec()", "codecs.register({'a1': codecs.lookup('ascii')}.get)"),
    "decimal": ("decimal.getcontext().prec == 3", "decimal.getcontext().prec = 3"),
    "level": ("logging.getLogger('a').isEnabledFor(10)", "logging.getLogger('a').setLevel(10)"),
    "filter": ("logging.getLogger('a').filters", "logging.getLogger('a').addFilter(print)"),
    "propagate": ("not logging.getLogger('a').propagate", "logging.getLogger('a').propagate = False"),
    "attribute of a logger": ("hasattr(logging.root, 'is_set_up')", "logging.root.is_set_up = True"),
    "factory": ("logging.getLogRecordFactory() is dict", "logging.setLogRecordFactory(dict)"),
    "disable": ("not logging.getLogger('b').isEnabledFor(50)", "logging.disable()"),
}


def test_state_of_python_belongs_to_one_start(project):
    checks = ", ".join(f"{name!r}: {check}" for name, (check, _) in STATE.items())
    text = f"""
import builtins, codecs, copyreg, csv, decimal, gc, logging, mimetypes, os, signal, socket, sqlite3, sys, warnings, redis
def has_codec():
    try:
        return sys.argv[0].endswith("changing.py") and codecs.lookup("a1")
    except LookupError:
        return False
def changed():
    return [name for name, is_changed in {{{checks}}}.items() if is_changed]
note(changed())
"""
    changes = "\n".join(change for _, change in STATE.values())
    found = outputs(project, changing=f"{text}{changes}\ntime.sleep(0.1)\nnote(changed())", other=text)
    assert found == {"changing": ["[]", str([name for name in STATE if name != "level"])] * 2, "other": ["[]"] * 2}


def test_method_that_a_start_wraps_late_is_gone_after_a_kill(project):
    text = """
import json
for _ in range(20):
    time.sleep(0.01)  # the other host has turns meanwhile
json.JSONEncoder.encode = lambda self, value, before=json.JSONEncoder.encode: before(self, value) + "!"
note(json.dumps(1))
"""
    assert outputs(project, a=text, b="for _ in range(50): time.sleep(0.01)")["a"] == ["1!", "1!"]


def test_configuration_of_logging_is_that_of_a_first_start(project):
    text = """
import logging.config
handlers = {"file": {"class": "logging.FileHandler", "filename": "%s.log", "mode": "w"}}
logging.config.dictConfig({"version": 1, "handlers": handlers, "root": {"handlers": ["file"], "level": "INFO"}})
time.sleep(0.1)  # the other host configures its own meanwhile
logging.getLogger("billing").info("done")
note(open("%s.log").read().split())
"""
    assert outputs(project, a=text % ("a", "a"), b=text % ("b", "b")) == {name: ["['done']"] * 2 for name in "ab"}


def test_caplog_has_the_lines_of_the_hosts_and_a_wrong_format_ends_no_program(project, caplog):
    def program():
        logging.getLogger("billing").info("charged")
        logging.getLogger("billing").error("%d is declined", "an order")  # Python only prints the error

    def test(world, caplog=caplog):
        caplog.set_level(logging.INFO, "billing")
        world.host("billing").run(program).result()
        assert caplog.messages == ["charged"]

    assert not project.failure(test, limit_seconds=5)


def test_time_machine_is_refused_because_it_replaces_the_same_clocks(project):
    project.write(time_machine="class travel:\n    def start(self): ...")
    failure = project.failure("import time_machine\ndef test(world):\n    time_machine.travel().start()")
    assert "time_machine.travel.start cannot run in the simulator" in failure


def test_files_of_killed_starts_do_not_use_up_the_descriptors(project):
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, limits[1]))  # the default of macOS
    try:
        assert outputs(project, a="note(len(files := [open(__file__) for _ in range(150)]))") == {"a": ["150"] * 2}
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def test_name_in_an_annotation_is_the_class_of_this_start(project):
    project.write(orders="import typing\ndef find() -> typing.Optional['Order']: ...\nclass Order: ...")
    text = "import orders, typing\nnote(typing.get_type_hints(orders.find)['return'].__args__[0] is orders.Order)"
    assert outputs(project, billing=text) == {"billing": ["True"] * 2}


def test_program_that_keeps_failing_after_many_imports_starts_less_often(project, monkeypatch):
    monkeypatch.setattr(application, "QUICK_IMPORTS", 3)
    project.write(billing="def main(starts, world):\n    starts.append(round(world.now))\n    raise KeyError")

    def test(world):
        world.host("billing").run("billing:main", starts := [], world)
        time.sleep(200)
        assert starts == [0, 1, 2, 3, 5, 9, 17, 33, 65, 125, 185]

    assert not project.failure(test)


def test_shared_library_keeps_its_state(project):
    project.write(
        billing="import blinker\ndef main():\n    return len(blinker.signal('a').receivers), blinker.signal('a').connect(main, weak=False)"
    )

    def test(world):
        assert [world.host(name).run("billing:main").result()[0] for name in "ab"] == [0, 1]

    report = project.explore(test, shared=["blinker"])
    assert (report.failure, other_doubts(report)) == ("", [])


SERVICE = """
    import json, os
    from confluent_kafka import Consumer
    from sqlalchemy import event
    from sqlmodel import Field, Session, SQLModel, create_engine

    class Charge(SQLModel, table=True):
        id: int = Field(primary_key=True)
        cents: int

    @event.listens_for(Session, "before_flush")
    def add_fee(session, *_):
        for charge in session.new:
            charge.cents += 1

    def main():
        engine = create_engine("sqlite:///shop.db")
        SQLModel.metadata.create_all(engine)
        config = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
        consumer = Consumer({"bootstrap.servers": os.environ["KAFKA"], "session.timeout.ms": 6000, **config})
        consumer.subscribe(["orders"])
        while True:
            if (message := consumer.poll(1)) and not message.error():
                charge = Charge.model_validate(json.loads(message.value()))
                with Session(engine) as session:
                    if not session.get(Charge, charge.id):
                        session.add(charge)
                        session.commit()
                consumer.commit(message)
"""


def test_service_with_sqlmodel_runs_under_faults(project):
    project.write(billing=SERVICE)
    test = """
        import json, sqlite3, time
        import billing
        from confluent_kafka import Producer

        def test(world):
            kafka = world.kafka(topics={"orders": 2})
            host = world.host("billing").run(billing.main, env={"KAFKA": kafka.bootstrap})
            producer = Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True})
            for number in range(10):
                producer.produce("orders", json.dumps({"id": number, "cents": 100}))
                time.sleep(0.5)
                if number == 5:
                    host.restart()
            producer.flush()
            world.healed()
            database = sqlite3.connect("shop.db")
            charges = lambda: database.execute("SELECT id, cents FROM charge ORDER BY id").fetchall()
            time.sleep(1)
            assert world.until(lambda: len(charges()) == 10)
            assert charges() == [(number, 101) for number in range(10)]
    """
    try:
        report = project.explore(test, seeds=size(1, 50), faults=("kill", "pause"), fault_seconds=6, most_faults=2)
    finally:
        sys.modules["sqlmodel"].SQLModel.metadata.clear()
        if billing := sys.modules.get("billing"):  # this process is no simulated one
            billing.event.remove(billing.Session, "before_flush", billing.add_fee)
    assert (report.failure, other_doubts(report)) == ("", [])
    assert report.faults
