"""The pages of other sites cannot change the registry, and all its clients can."""

from io import BytesIO

import pytest

from tautolog.registry import api
from tautolog.registry.server import application
from tautolog.registry.store import Store

OTHER = "http://other.example"


@pytest.mark.parametrize(
    ("method", "origin", "content_type", "status"),
    [
        ("POST", OTHER, "text/plain;charset=UTF-8", "403"),
        ("POST", OTHER, "Text/Plain ; application/json", "403"),
        ("POST", OTHER, "application/x-www-form-urlencoded", "403"),
        ("POST", OTHER, "multipart/form-data; boundary=x", "403"),
        ("POST", "null", "", "403"),
        ("POST", "http://localhost:3000", "text/plain", "403"),
        ("POST", "http://localhost:8081", "text/plain", "200"),
        ("POST", None, "application/x-www-form-urlencoded", "200"),  # curl
        ("POST", OTHER, "application/vnd.schemaregistry.v1+json", "200"),  # a user interface behind a proxy
        ("GET", OTHER, "text/plain", "200"),
    ],
)
def test_only_a_change_from_another_origin_without_a_preflight_is_refused(method, origin, content_type, status):
    store, statuses, body = Store(), [], b'{"schema": "\\"long\\""}'
    environ = {
        "REQUEST_METHOD": method,
        "REQUEST_URI": "/subjects/orders/versions" if method == "POST" else "/subjects",
        "HTTP_HOST": "localhost:8081",
        "CONTENT_TYPE": content_type,
        "CONTENT_LENGTH": str(len(body)),
        "wsgi.input": BytesIO(body),
    }
    if origin is not None:
        environ["HTTP_ORIGIN"] = origin
    application(lambda *request: api.respond(store, *request))(environ, lambda line, _: statuses.append(line[:3]))
    assert (statuses, bool(store.versions)) == ([status], (method, status) == ("POST", "200"))
