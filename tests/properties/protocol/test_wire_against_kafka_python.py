"""Random messages of all APIs and versions of kafka-python: it can read our bytes, and it writes the same ones."""

import warnings
from random import Random

import pytest

from support.wire import wire_messages
from tautolog.protocol import codec, schema
from tautolog.protocol.messages import api_keys

with warnings.catch_warnings():
    warnings.simplefilter("ignore", DeprecationWarning)  # Python 3.11 deprecates a function that it uses
    from kafka.protocol import admin, consumer, metadata, producer, sasl
    from kafka.protocol.api_message import ApiMessage

ROUNDS = 6
LOADED = [admin, consumer, metadata, producer, sasl]


def descendants(cls):
    for child in cls.__subclasses__():
        yield child
        yield from descendants(child)


THEIRS = {(cls.API_KEY, cls.type): cls for cls in descendants(ApiMessage)}


def without_own_fields(field: schema.Field, _random: Random):
    return b"" if field.name in wire_messages.OWN_FIELDS else NotImplemented


def only_success(field: schema.Field, _random: Random):
    """kafka-python reads an ApiVersions answer with an error always as version 0."""
    return 0 if field.name == "error_code" else NotImplemented


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for key, name in api_keys.NAMES.items() if (key, "request") in THEIRS])
def test_encoded_messages_equal_those_of_kafka_python(name):
    random = Random(name)
    api = schema.load(name)
    veto = only_success if name == "api_versions" else without_own_fields
    compared = 0
    for kind, ours in (("request", codec.request_codec), ("response", codec.response_codec)):
        theirs = THEIRS[api.key, kind]
        first, last = theirs.valid_versions
        for version in range(max(first, api.request.versions.first), min(last, api.request.versions.last) + 1):
            for _ in range(ROUNDS):
                message = wire_messages.build(random, name, kind, version, veto)
                encoded = b"".join(ours(api.key, version).write(message, bytearray()))
                value = theirs.decode(encoded, version=version)
                value._header = None  # its decoded messages lack the attribute that its encoder reads
                assert bytes(value.encode(version=version)) == encoded
                compared += 1
    assert compared


def test_kafka_python_has_many_apis_to_compare():
    assert len({key for key, _ in THEIRS}) >= 52
