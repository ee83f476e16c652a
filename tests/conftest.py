"""The settings of all tests, and fixtures that start brokers. `support/sizes.py` says what is different at night."""

import fcntl
import gc
import itertools
import logging
import os
import sys
import zlib

import pytest
from hypothesis import HealthCheck, Phase, settings

from support import early_failures, quick, reports, sampling
from support.forking import Served
from support.sizes import FIRST_SEED, size
from tautolog.common.descriptors import raise_limit
from tautolog.core import api
from tautolog.core.errors import IllegalChange
from tautolog.core.runtime.runtime import Runtime
from tautolog.testing.simulation.sim_hooks import runs_elsewhere

collect_ignore_glob = ["support/*", "conformance/conversations/*", "conformance/[!t]*.py", "conformance/talk.py"]
collect_ignore_glob += ["interop/docs/checks/*"]  # programs that the guides' tests run
OPTIONAL_PLUGINS = {"timeout": ("timeout", ("timeout", "timeout_method")), "rerunfailures": ("flaky", ())}
"""The marker and the settings of each plugin that the README's installation lacks. Tests must run there, too."""
WITH_SHARED_SERVERS = ("tests/interop/console/", "tests/interop/net/security/", "tests/interop/remote/")
LAST_FILE = pytest.StashKey()
PORT_IS_TAKEN = r"(?is)^(StartError|Refused|OSError): .*address already in use"

# For the brokers that tests start: no test may pass over a contained exception.
os.environ["TAUTOLOG_STOP_ON_BUG"] = "1"
gc.set_threshold(10_000)  # with Python's 700, a simulation spends a twentieth of its time on collections
api.import_all()  # otherwise the count of the calls for a request would depend on the earlier tests
if sys.platform == "darwin":
    raise_limit()  # a terminal allows only 256 files
    vars(fcntl).pop("F_FULLFSYNC", None)  # tests watch and break `os.fsync`, which this command would replace

settings.register_profile(
    "default", derandomize=True, max_examples=100, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.register_profile(
    "nightly",
    derandomize=False,  # a profile inherits from the active one, and `derandomize` would overrule the seed of the night
    max_examples=1000,
    deadline=None,
    database=None,
    print_blob=True,
    suppress_health_check=list(HealthCheck),
)
settings.load_profile(size("default", "nightly"))
settings.register_profile(
    "unshrunk", settings.default, phases=[Phase.explicit, Phase.generate]
)  # for `benchmarks.bugs`


def pytest_addoption(parser, pluginmanager):
    reports.add_options(parser)
    sampling.add_options(parser)
    for name, (_, keys) in OPTIONAL_PLUGINS.items():
        for key in () if pluginmanager.has_plugin(name) else keys:
            parser.addini(key, "has no effect without its plugin")


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config):
    """At night, Hypothesis uses the seed of the run, and a test has more time."""
    for name, (marker, _) in OPTIONAL_PLUGINS.items():
        if not config.pluginmanager.has_plugin(name):
            config.addinivalue_line("markers", f"{marker}: has no effect without its plugin")
    config.addinivalue_line("markers", "nightly_search(cases): gets a fixed share of each night")
    reports.configure(config)
    sampling.configure(config)
    early_failures.configure(config)
    quick.configure(config)
    config.option.hypothesis_seed = size(config.option.hypothesis_seed, str(FIRST_SEED))
    if getattr(config.option, "timeout", 0) is None:
        config.option.timeout = size(None, 1800)


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """The objects of the collection stay until the end. A search for garbage among them would take a sixth of its time."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def place_in_parallel_run(item):
    """The longest tests begin first. The other files get a fixed shuffle, so that some compute while others wait.

    In the order of the folders, only tests with real brokers would be left at the end, and the cores would idle.
    The `@simulated` tests of the worker and the client stay together, because any other test ends their template.
    So do the files that share servers, because each process starts its own, and these use CPU time until the end.
    """
    file = item.nodeid.partition("::")[0]
    is_long = file.startswith(("tests/year/", "tests/interop/docs/"))
    is_forked = file.startswith(("tests/simulation/worker/", "tests/simulation/client/")) and runs_elsewhere(item)
    neighbours = next(filter(file.startswith, WITH_SHARED_SERVERS), file)
    return not is_long, not is_forked, zlib.crc32(neighbours.encode())


@pytest.hookimpl(tryfirst=True)  # before pytest selects by markers
def pytest_collection_modifyitems(config, items):
    """A test with real processes runs once more only if another program has taken its free port. The report lists it.

    Any other failure may be a lost or doubled record, also a timeout: that is how a test that waits for a record sees its loss.
    """
    if hasattr(config, "workerinput"):
        items.sort(key=place_in_parallel_run)
    for item in items:
        if item.nodeid.startswith(("tests/interop/", "tests/conformance/")):
            item.add_marker(pytest.mark.flaky(reruns=1, only_rerun=[PORT_IS_TAKEN]))
    quick.mark_slow_tests(items)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    """Keep earlier modules from affecting this one. A fixture of the module would end the template of `@simulated`.

    With their objects, each full collection of garbage takes about a second. A command that one of them has called may
    have set the level of a logger, which would hide its lines from `caplog`.
    """
    if item.config.stash.get(LAST_FILE, None) != item.path:
        item.config.stash[LAST_FILE] = item.path
        gc.collect()
        gc.freeze()
        for name in ("tautolog", "kafka", "aiokafka"):
            logging.getLogger(name).setLevel(logging.NOTSET)


@pytest.fixture(autouse=True)
def contained(monkeypatch, request):
    """The exceptions that nodes in this process have contained. A test that expects some must take them out of the list."""
    found = []
    contain = Runtime.contain

    def recording(runtime, what, error):
        contain(runtime, what, error)
        found.append(error)

    monkeypatch.setattr(Runtime, "contain", recording)
    yield found
    if "bug" in request.fixturenames:  # an invariant of the core may be the first to find an injected bug
        found = [error for error in found if not isinstance(error, IllegalChange)]
    if found:
        raise AssertionError("a node has contained an exception") from found[0]


def factory(folder):
    """Return a function that starts brokers in separate folders, and the list of the started brokers."""
    started = []
    numbers = itertools.count()

    def start(settings=None, **options):
        broker = Served(folder / f"broker-{next(numbers)}", settings, **options)
        started.append(broker)
        return broker.start()

    return start, started


@pytest.fixture
def serve(tmp_path):
    """`serve(settings={...}, fsync=..., arguments=(...))` starts a broker. All brokers end with the test."""
    start, started = factory(tmp_path)
    yield start
    for broker in started:
        broker.stop()


@pytest.fixture(scope="session")
def serve_session(tmp_path_factory):
    """The same for a whole session."""
    start, started = factory(tmp_path_factory.mktemp("served"))
    yield start
    for broker in started:
        broker.stop()


@pytest.fixture(scope="session")
def broker(serve_session):
    """One broker for many tests. Each test must use its own topics and groups.

    It never checks retention. Otherwise, every five minutes, the test that runs just then would lose its records with old timestamps.
    """
    never = dict.fromkeys(("log.initial.task.delay.ms", "log.retention.check.interval.ms"), "86400000")
    return serve_session(settings={"group.initial.rebalance.delay.ms": "0", **never})


@pytest.fixture(scope="session")
def postgresql():
    """A PostgreSQL server that tests share. A test works in a `schema()` of its own."""
    from support.servers import postgresql_server

    if postgresql_server.find() is None:
        pytest.skip(postgresql_server.MISSING)
    with postgresql_server.PostgresqlServer() as server:
        yield server


@pytest.fixture
def producer_ids_from_zero(monkeypatch):
    """A new cluster counts its producer ids from 0, as Apache Kafka does, so that a test can name them."""
    monkeypatch.setattr("tautolog.core.controller.from_clock.PRODUCER_IDS_PER_MS", 0)
