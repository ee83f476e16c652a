"""The template of `@simulated` imports this module. Otherwise the process of each test would do the same work."""

from contextlib import suppress
from importlib import import_module, metadata

from _pytest.config import default_plugins

from tautolog.core import api
from tautolog.protocol.codec import compile_all
from tautolog.testing.fixtures import recording

OPTIONAL_PLUGINS = ("xdist.plugin", "xdist.looponfail", "pytest_timeout", "pytest_rerunfailures")
USUAL_REQUESTS = [
    [0, 11], [1, 12], [1, 15], [2, 7], [3, 12], [8, 8], [9, 7], [10, 3], [11, 9], [12, 4], [13, 2], [14, 4],
    [18, 0], [18, 4], [19, 5], [19, 7], [22, 4], [32, 4],
]  # fmt: skip
"""The keys and versions that most tests of the worker and the client send. A test compiles any other codec itself."""


def read_entry_points_once():
    """pytest reads those of all installed packages at its start, and again for each name in a `pytest_plugins`."""
    read = metadata.Distribution.entry_points.fget
    known = {dist._path: read(dist) for dist in metadata.distributions() if type(dist) is metadata.PathDistribution}
    metadata.PathDistribution.entry_points = property(lambda one: known[one._path] if one._path in known else read(one))


read_entry_points_once()
api.import_all()  # for `conftest.py`
recording.prepare()
compile_all([USUAL_REQUESTS, USUAL_REQUESTS])
for name in (*(f"_pytest.{plugin}" for plugin in default_plugins), *OPTIONAL_PLUGINS):
    with suppress(ImportError):
        import_module(name)
