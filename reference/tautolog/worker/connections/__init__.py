"""The worker's connections to any Kafka, its producers, and what it knows of the cluster.

The worker sends its requests itself, with `tautolog.protocol`, because the public interface of aiokafka cannot give it what its guarantees
need:

* Its clients wait `request_timeout_ms` for a silent broker, although the cluster has replaced that broker long before.
* It fetches by the name of a topic, so it continues at an old position in a topic that was created again.
* It resets a position that is out of range without telling its caller.
* It fails on a whole batch if one header name is not UTF-8, and expands a compressed batch without a limit.
* It fetches ahead for each partition, without a limit in bytes for all of them.
* It reports a failed authentication as a broker that cannot be reached.

So the worker needs its own connections with TLS and SASL (`connection.py`, `logins.py`). aiokafka provides the assignors, the names of the
settings, and the transactional producers (`kafka.py`), which can be replaced at any time because a new one fences the old one. The worker
needs Kafka 1.0 or later, and the id of a topic needs Kafka 3.1.
"""
