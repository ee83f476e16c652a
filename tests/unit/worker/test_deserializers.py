"""aiokafka's deserializers, in the settings of a worker."""

import json

from tautolog.worker import TestClient, Worker


def test_handler_and_id_get_deserialized_parts_and_dead_letters_the_bytes():
    worker, got = Worker("shop", kafka={"value_deserializer": json.loads, "key_deserializer": bytes.split}), []

    @worker.on("orders", id=lambda order: order.value["id"], first_delay=0)
    async def handle(order):
        got.append((order.key, order.value.pop("id"), order.data))
        if order.attempt == 1:
            raise OSError

    with TestClient(worker) as client:
        for value in ({"id": 1}, {"id": 1}, b"{"):
            client.send("orders", value, key="a b", headers={"tautolog.id": "x"})
    assert got == [([b"a", b"b"], 1, {})] * 2
    (letter,) = client.dead_letters
    assert (letter.key, letter.value) == (b"a b", b"{")
    assert letter.reason.startswith("value_deserializer has failed: JSONDecodeError")
