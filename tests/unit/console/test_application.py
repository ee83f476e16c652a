"""The errors of the client reach the page with their sentence and the right status."""

import io
import json
from unittest.mock import Mock

import pytest

from tautolog.client.errors import Failed, InvalidInput
from tautolog.console.application import Application


@pytest.mark.parametrize(("kind", "status"), [(InvalidInput, "400 Bad Request"), (Failed, "502 Bad Gateway")])
def test_error_of_the_client_is_answered(kind, status):
    cluster, start = Mock(**{"first_connection.side_effect": kind("the reason")}), Mock()
    request = {"PATH_INFO": "/api/records", "CONTENT_LENGTH": "2", "wsgi.input": io.BytesIO(b"{}")}
    (body,) = Application(cluster, Mock(), Mock(), None, write=False)(request, start)
    assert (start.call_args.args[0], json.loads(body)) == (status, {"error": "the reason"})
