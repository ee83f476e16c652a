"""The pytest plugin: the fixtures `kafka` and `kafka_cluster`, their forms for a module or a session, and the marker `kafka`.

pytest loads this module in every project that has Tautolog installed. So it imports only pytest until a test uses a fixture.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from tautolog.testing.brokers import Kafka

pytest_plugins = ["tautolog.testing.sim_options", "tautolog.testing.application.options"]
"""The options for simulated tests, and for programs under faults."""
USED = pytest.StashKey["list[Kafka]"]()
"""The Kafkas that a test uses."""
BEGUN = pytest.StashKey["list[Kafka]"]()
"""Those of them that last longer than the test."""
SHARED = pytest.StashKey["dict[str, Kafka]"]()
"""The running Kafkas that last longer than a test, by the name of their fixture."""
SETTINGS = "kafka(*, partitions=1, config={}, scope='session')"


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker."""
    config.addinivalue_line("markers", f"{SETTINGS}: settings of the fixtures kafka and kafka_cluster")
    config.stash[SHARED] = {}


@pytest.fixture
def kafka(request: pytest.FixtureRequest, _kafkas: dict[int, Kafka]) -> Iterator[Kafka]:
    """A Kafka broker. `kafka.bootstrap` is its address, `kafka.topic("orders")` creates a topic, `kafka.kill()` kills it."""
    yield from _lend(1, request, _kafkas)


@pytest.fixture
def kafka_cluster(request: pytest.FixtureRequest, _kafkas: dict[int, Kafka]) -> Iterator[Kafka]:
    """Three Kafka brokers, each in its own process. `kafka_cluster.leader("orders", 0).kill()` kills one of them."""
    yield from _lend(3, request, _kafkas)


@pytest.fixture(scope="module")
def kafka_module(request: pytest.FixtureRequest) -> Iterator[Kafka]:
    """A Kafka broker that keeps its data for all tests of a module. `pytestmark` of the module can have the marker `kafka`."""
    yield from _share(1, request)


@pytest.fixture(scope="module")
def kafka_cluster_module(request: pytest.FixtureRequest) -> Iterator[Kafka]:
    """Three Kafka brokers that keep their data for all tests of a module."""
    yield from _share(3, request)


@pytest.fixture(scope="session")
def kafka_session(request: pytest.FixtureRequest) -> Iterator[Kafka]:
    """A Kafka broker that keeps its data for the whole test run. It has the default settings."""
    yield from _share(1, request)


@pytest.fixture(scope="session")
def kafka_cluster_session(request: pytest.FixtureRequest) -> Iterator[Kafka]:
    """Three Kafka brokers that keep their data for the whole test run. They have the default settings."""
    yield from _share(3, request)


@pytest.fixture(scope="session")
def _kafkas() -> Iterator[dict[int, Kafka]]:
    """The Kafkas of this session, by their number of brokers."""
    started: dict[int, Kafka] = {}
    yield started
    for kafka in started.values():
        kafka.stop()


def _settings(node: Any) -> tuple[int, dict[str, object], str]:
    """Read the marker of a test or a module."""
    __tracebackhide__ = True
    marker = node.get_closest_marker("kafka")
    given = dict(marker.kwargs) if marker else {}
    partitions, config, scope = (given.pop("partitions", 1), given.pop("config", {}), given.pop("scope", "session"))
    if given or scope not in {"session", "function"} or (marker and marker.args):
        advice = "scope='function' starts new brokers, and kafka_module or kafka_cluster_module lasts for a module"
        pytest.fail(f"the marker has other arguments: {SETTINGS}; {advice}", pytrace=False)
    return partitions, config, scope


def _share(brokers: int, request: pytest.FixtureRequest) -> Iterator[Kafka]:
    """Run a Kafka for the scope of the fixture."""
    __tracebackhide__ = True
    from tautolog.testing.brokers import Kafka  # noqa: PLC0415  # see the docstring of the module

    partitions, config, _ = _settings(request.node)
    name, shared = str(request.fixturename), request.config.stash[SHARED]
    folder = request.getfixturevalue("tmp_path_factory").mktemp(f"{name}-")
    with Kafka(brokers, partitions=partitions, config=config, folder=folder) as shared[name]:
        yield shared[name]
        del shared[name]


def _lend(brokers: int, request: pytest.FixtureRequest, kafkas: dict[int, Kafka]) -> Iterator[Kafka]:
    """Prepare a Kafka for one test, and clean it up after the test."""
    __tracebackhide__ = True
    partitions, config, scope = _settings(request.node)
    if brokers not in kafkas:
        from tautolog.testing.brokers import Kafka  # noqa: PLC0415  # see the docstring of the module

        folder = request.getfixturevalue("tmp_path_factory").mktemp(f"kafka-{brokers}-")
        kafkas[brokers] = Kafka(brokers, folder=folder)
    kafka = kafkas[brokers]
    request.node.stash.setdefault(USED, []).append(kafka)
    kafka.begin_test(partitions, config, own=scope == "function")
    yield kafka
    kafka.end_test()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Let the test begin for the shared Kafkas that it uses. Refuse a marker that cannot have an effect on them."""
    __tracebackhide__ = True
    names = [name for name in getattr(item, "fixturenames", ()) if name in item.config.stash[SHARED]]
    if names and item.get_closest_marker("kafka") and not item.stash.get(USED, []):
        of_module = any(name.endswith("_module") for name in names)
        module = item.getparent(pytest.Module)
        if not (of_module and module and _settings(item) == (*_settings(module)[:2], "session")):
            advice = "for a module, put the marker into its pytestmark; for a session, use tautolog.testing.Kafka in a fixture"
            pytest.fail(f"{names[0]} serves other tests too, so this marker cannot change it: {advice}", pytrace=False)
    shared = item.stash[BEGUN] = [item.config.stash[SHARED][name] for name in names]
    for kafka in shared:
        kafka.begin_shared_test()
    item.stash.setdefault(USED, []).extend(shared)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, Any, None]:
    """End the faults of the test in the shared Kafkas. If this fails, pytest still tears the fixtures down."""
    failure = None
    try:
        for kafka in item.stash.get(BEGUN, []):
            kafka.end_shared_test()
    except RuntimeError as error:
        failure = error
    outcome = yield
    if failure is not None:
        outcome.force_exception(failure)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Add the log of the brokers and the output of the programs to the report of a failed test."""
    outcome = yield
    report = outcome.get_result()
    if report.failed:
        for kafka in item.stash.get(USED, []):
            report.sections.append(("Kafka", kafka.report()))
            report.sections += [(f"Output of {program.name}", program.report()) for program in kafka.programs]
