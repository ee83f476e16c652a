"""A consume-process-produce loop with aiokafka. `tests/interop/core/test_exactly_once.py` describes and runs it."""

import asyncio
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer


async def main(bootstrap, source, target):
    producer = AIOKafkaProducer(bootstrap_servers=bootstrap, transactional_id="processor")
    await producer.start()
    consumer = AIOKafkaConsumer(
        source,
        bootstrap_servers=bootstrap,
        group_id="processor",
        group_instance_id="processor",
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        isolation_level="read_committed",
    )
    await consumer.start()
    while True:
        batches = await consumer.getmany(timeout_ms=200, max_records=10)
        if not batches:
            continue
        await producer.begin_transaction()
        values = [record.value for batch in batches.values() for record in batch]
        await asyncio.gather(*[await producer.send(target, value, key=value) for value in values])
        await asyncio.to_thread(input, "produced\n")
        positions = {partition: batch[-1].offset + 1 for partition, batch in batches.items()}
        await producer.send_offsets_to_transaction(positions, "processor")
        await asyncio.to_thread(input, "offsets sent\n")
        await producer.commit_transaction()
        await asyncio.to_thread(input, "committed\n")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
