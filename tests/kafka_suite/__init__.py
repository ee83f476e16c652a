"""Apache Kafka's own integration tests, run against Tautolog: `make kafka-tests`.

The tests are the compiled ones of Maven Central. All their fixtures end in `BrokerServer` and `ControllerServer`, so
`java/Patch.java` replaces these two, and the helpers that look into them. A test that looks further gets an error.

- `__main__` hands the test methods to a few long-lived JVMs (`jvm`), and keeps each result in a file.
- Beside each JVM, `nodes` starts the nodes of Tautolog, with the test's configs as `configs` adapts them.
- `verdicts` compares the results with `expected.toml` and with the recorded `failures`.
- `report` writes the table and JUnit's XML.

The Java is formatted with google-java-format 1.28.
"""
