"""A registry that does what `ServedRegistry` never would: it serves invalid schemas and references, fails, and wants a login."""

import base64
import contextlib
import json
from urllib.parse import parse_qs
from uuid import UUID

from tautolog.common.web import WebServer

ORDER = {
    "type": "record",
    "name": "Order",
    "fields": [{"name": "id", "type": "long"}, {"name": "item", "type": "string"}],
}
TEA = b"\x0e\x06tea"
"""The order {"id": 7, "item": "tea"} in Avro."""


class MockRegistry:
    """`add` returns the prefix of a value. While `answer` is set, each request gets this status and body."""

    def __init__(self, url):
        self.url = url
        self.login = self.answer = None
        self.asked = []
        self.documents = {}
        self.deleted = set()
        self.by_subject = {}
        """The status and the body for an id that is asked for with a subject."""
        self._last_id = 0

    def add(self, schema, kind=None, *, subject=None, references=None):
        """`references` has the subject for each name."""
        self._last_id += 1
        document = {"schema": schema if isinstance(schema, str) else json.dumps(schema)}
        if kind:  # a registry leaves out AVRO
            document["schemaType"] = kind
        if references:
            document["references"] = [{"name": name, "subject": one, "version": 1} for name, one in references.items()]
        guid = UUID(int=self._last_id)
        for path in (f"/schemas/ids/{self._last_id}", f"/schemas/guids/{guid}", f"/subjects/{subject}/versions/1"):
            self.documents[path] = document
        return b"\0" + self._last_id.to_bytes(4)

    def __call__(self, environ, start_response):
        self.asked.append(environ["PATH_INFO"])
        status, body = self.answer or self._answer(environ)
        start_response(f"{status} Status", [("Content-Type", "application/vnd.schemaregistry.v1+json")])
        return [body if isinstance(body, bytes) else json.dumps(body).encode()]

    def _answer(self, environ):
        path = environ["PATH_INFO"]
        if self.login and environ.get("HTTP_AUTHORIZATION") != f"Basic {base64.b64encode(self.login).decode()}":
            return 401, {"error_code": 401, "message": "Unauthorized"}
        (subject,) = parse_qs(environ["QUERY_STRING"]).get("subject", [None])
        if subject and (response := self.by_subject.get((int(path.rpartition("/")[2]), subject))):
            return response
        hidden = path in self.deleted and parse_qs(environ["QUERY_STRING"]).get("deleted") != ["true"]
        if path in self.documents and not hidden:
            return 200, self.documents[path]
        return 404, {"error_code": {"schemas": 40403, "subjects": 40401}.get(path.split("/")[1], 404)}


@contextlib.contextmanager
def mock_registry():
    with WebServer("127.0.0.1", 0) as server, server.serving(registry := MockRegistry(server.url)):
        yield registry
