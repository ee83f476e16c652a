"""The configs of the start choose the id, the directory and the addresses of a node."""

from pathlib import Path

from support.config_effects import shows
from tautolog.net.options import combine


@shows(("node.id", 5, None, 5), ("broker.id", 5, None, 5))
def test_id_of_the_node(settings):
    return combine(settings, Path("/nonexistent"), None, None).node_id


@shows(("log.dir", "/nonexistent", "tautolog-data", "/nonexistent"))
def test_data_directory(settings):
    return str(combine(settings, None, None, None).data)


@shows(("controller.listener.names", "INNER", None, ("127.0.0.1", 2)))
def test_listener_for_nodes(settings):
    listeners = {"listeners": "PLAINTEXT://127.0.0.1:1,INNER://127.0.0.1:2"}
    return combine(settings | listeners, Path("/nonexistent"), None, None).node_listen
