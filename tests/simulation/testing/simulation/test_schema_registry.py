"""The real client and serializers of confluent-kafka use the registry of the simulator."""

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError

from support.wire.serializers import MONEY, round_trips

pytestmark = pytest.mark.slow


def test_serializers_work_and_a_kill_loses_no_schema(project):
    def test(world):
        registry = world.schema_registry()
        registry.register("shop/money.proto", MONEY, "PROTOBUF")
        written = world.host("shop").run(round_trips, registry.url).result()
        registry.restart()
        with SchemaRegistryClient({"url": registry.url}) as client:
            assert client.get_latest_version("proto-value").schema_id.to_bytes(4) == written[2][1:5]
            with pytest.raises(SchemaRegistryError, match=r"Invalid schema of type PROTOBUF.*Expected"):
                client.register_schema("text", Schema("message {", "PROTOBUF"))

    assert not project.failure(test)
