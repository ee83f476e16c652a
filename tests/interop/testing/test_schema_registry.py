"""The schema registry of the fixtures and of `tautolog test`, over HTTP."""

import json
import os
from urllib.request import urlopen

import click
import pytest
from click.testing import CliRunner
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError

from support.served import wait_for
from support.wire.serializers import MONEY, PRICE, round_trips
from tautolog.cli.main import tautolog
from tautolog.cli.testing.application.schemas import with_schema_registry


def test_serializers_find_the_texts_that_the_test_has_registered(kafka):
    registry = kafka.schema_registry(compatibility="BACKWARD")
    registry.register("shop/money.proto", MONEY, "PROTOBUF")
    own = registry.register("proto-value", PRICE, "PROTOBUF", references={"shop/money.proto": "shop/money.proto"})
    assert round_trips(registry.url)[2][1:5] == own.to_bytes(4)
    with (
        SchemaRegistryClient({"url": registry.url}) as client,
        pytest.raises(SchemaRegistryError, match="incompatible"),
    ):
        client.register_schema("avro-value", Schema('"long"'))


def test_program_gets_the_address_and_the_next_test_gets_an_empty_registry(kafka):
    registry = kafka.schema_registry(compatibility="NONE")
    registry.register("orders-value", '"long"')
    assert kafka.schema_registry() is registry
    with pytest.raises(ValueError, match="only in the first call"):
        kafka.schema_registry(port=8081)
    program = kafka.run("echo $SCHEMA_REGISTRY_URL; sleep 60")
    wait_for(lambda: registry.url in program.output)
    kafka.end_test()
    with urlopen(f"{kafka.schema_registry().url}/subjects") as response:
        assert json.load(response) == []


def test_command_gives_its_program_the_schemas_of_a_file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SCHEMA_REGISTRY_URL", "earlier")
    (tmp_path / "schemas.json").write_text(json.dumps([{"subject": "a", "version": 1, "id": 7, "schema": '"long"'}]))
    seen = []

    def check(**options):
        """It stands for the check, which needs seconds."""
        with urlopen(options["command"][1]) as response:
            seen.append((response.url, response.read(), os.environ["SCHEMA_REGISTRY_URL"]))

    small = click.command()(click.argument("command", nargs=-1)(with_schema_registry(check)))
    command = ["--", "program", "{schema_registry}/schemas/ids/7/schema"]
    CliRunner().invoke(small, ["--schemas", "schemas.json", *command], catch_exceptions=False)
    [(url, schema, variable)] = seen
    assert (url, schema, os.environ["SCHEMA_REGISTRY_URL"]) == (
        f"{variable}/schemas/ids/7/schema",
        b'"long"',
        "earlier",
    )
    (tmp_path / "schemas.json").write_text("{}")
    for options, text in (([], "add --schema-registry"), (["--schemas", "schemas.json"], "expected a list")):
        result = CliRunner().invoke(tautolog, ["test", "--topic", "a", "--results", "done", *options, *command])
        assert (result.exit_code, text in result.output) == (64, True), result.output
