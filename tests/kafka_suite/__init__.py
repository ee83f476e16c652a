"""Apache Kafka's own integration tests, run against Tautolog: `make kafka-tests`.

The tests are the compiled ones of Maven Central. All their fixtures end in `BrokerServer` and `ControllerServer`, so
`java/Patch.java` replaces these two, and the helpers that look into them. A test that looks further gets an error.

- `__main__` hands the test methods to a few long-lived JVMs (`jvm`), and keeps each result in a file.
- Beside each JVM, `nodes` starts the nodes of Tautolog, with the test's configs as `configs` adapts them.
- `verdicts` compares the results with `expected.toml` and with the recorded `failures`.
- `report` writes the table and JUnit's XML.

A test that offers combined and separate roles runs only with combined ones, unless its class stops brokers. Maven
Central lacks the integration tests of Kafka's clients and of Kafka Streams, so they do not run.

Two kinds of tests are counted apart. Some ask for a feature level that Tautolog cannot have, such as 0 for eligible
leader replicas, and run at one that it has. The end-to-end tests of authorization skip a helper that reads the broker's
metrics of re-authentication. No other test is changed.

A node gets one data directory, PEM files, and a controller listener without authentication. A proxy stands in for a
principal builder that goes by listener, `ssl.principal.mapping.rules` for one that goes by certificate, and the
standard authorizer for a subclass of it.

`make kafka-tests ARGS="--listed --record"` renews `failures.json`. It records a new failure only if the repeat has it
too, because load can cause a single one.

The Java is formatted with google-java-format 1.28.
"""
