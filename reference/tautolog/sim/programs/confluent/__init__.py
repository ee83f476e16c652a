"""confluent-kafka in the simulator. It tests the application, and not librdkafka.

librdkafka has its threads and sockets in C, where a seed cannot control them. So `installation` replaces the three compiled classes. The
Python parts of the library (`SerializingProducer`, `AdminClient`, `aio`), its messages, errors and `TopicPartition` are the real ones,
and it checks the `settings`.

Each client has two halves, as in librdkafka. The application calls `producer`, `consumer` and `admin`, which block and run its callbacks.
The work of librdkafka's threads is done by a client node in `background`: `sending`, `transactions`, and `reading` with `group`
and `commits`. A node never calls the application: it puts events into a queue, which `poll` serves.

librdkafka decides what is right. `tests/support/confluent/` has sequences and scenarios that must show the same with both.
"""
