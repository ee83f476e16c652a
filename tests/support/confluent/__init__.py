"""Compares what an application sees of confluent-kafka with librdkafka on a real broker, and with its simulated form.

Hypothesis draws `sequences` of calls, callbacks, signals, second threads and rebalances, and `comparison` runs them with both. `kept.txt`
has what librdkafka shows in those that have differed once.

Scenarios in `consuming` and `producing` have what the sequences lack: faults of brokers, wrong arguments, topics, timers. `seen.txt` has
what they see with librdkafka. After a change of a scenario, record it again: `cd tests && python -m support.confluent.real NAME`.
"""
