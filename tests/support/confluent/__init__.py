"""Scenarios that show what an application sees of confluent-kafka. They run with librdkafka, and with its simulated form.

`seen.txt` has what they see with librdkafka on real brokers. One test checks that this is still so, and another one that they see the
same in the simulator. After a change of a scenario, record it again: `cd tests && python -m support.confluent.real`.
"""
