"""The serializers of four languages read what the others wrote, in Avro, JSON Schema and Protobuf.

Confluent's for Python and the client of KafkaJS run here. Confluent's for Java (7.9.2) is not on Maven Central, and those for Go (2.14.1)
and Node (1.10.1) need 300 MB. So `requests.jsonl` has the requests with which they wrote `values.txt` and read each of its values, and the
responses that they understood. If a response changes, try these clients again.
"""

import json
import subprocess
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.serialization import SerializationContext

from support import drivers
from tautolog.testing.schema_registry.served import ServedRegistry

FIXTURES = Path(__file__).parents[2] / "fixtures" / "serializers"
VALUES = (FIXTURES / "values.txt").read_text("utf-8")
ORDER = {"item": "tea", "price": {"cents": 7}}


def ask(registry, request, body):
    with closing(HTTPConnection(registry.url.removeprefix("http://"))) as connection:
        connection.request(*request.split(), body)
        return json.load(connection.getresponse())


def test_each_client_reads_what_the_others_wrote():
    drivers.build()
    with closing(ServedRegistry()) as registry:
        for recorded in map(json.loads, (FIXTURES / "requests.jsonl").read_text("utf-8").splitlines()):
            assert ask(registry, recorded["request"], recorded["body"].encode()) == recorded["response"], recorded

        command = ["node", drivers.HERE / "with_kafkajs_registry.js", registry.url, FIXTURES]
        lines = subprocess.run(command, input=VALUES, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()
        read, own = [json.loads(line) for line in lines[:-3]], lines[-3:]
        assert [{name: value[name] for name in ORDER} for value in read] == [ORDER] * 12
        assert [value["counts"] for value in read[2::3]] == [{"a": 1}] * 4

        with SchemaRegistryClient({"url": registry.url}) as client:
            readers = {"avro": AvroDeserializer(client), "json": JSONDeserializer(None, schema_registry_client=client)}
            for writer, kind, value in map(str.split, [*VALUES.splitlines(), *own]):
                if kind in readers:
                    context = SerializationContext(f"{writer}-{kind}", "value")
                    assert readers[kind](bytes.fromhex(value), context) == ORDER


def test_body_may_come_in_chunks():
    with closing(ServedRegistry()) as registry:
        made = ask(registry, "POST /subjects/a/versions", iter([b'{"schema": ', b'"\\"long\\""}']))
        assert made["id"] == registry.register("a", '"long"')
