"""Runs the clients of a `Cluster` against real brokers.

| module | job |
|---|---|
| `transport.py` | the event loop of the clients, and the faults of their connections |
| `connection.py` | one socket, with TLS and SASL, and the messages that wait on it |
| `responses.py` | decodes a response, and refuses a malformed one |
| `pacing.py` | slows down a client that gets no further |
| `handshake.py` | finds out whether a silent broker serves an older ApiVersions |
| `health.py` | tells a slow or dead broker from one that breaks a guarantee |
| `processes.py`, `shell.py` | the faults of the brokers' processes |
| `transcript.py` | the request and the response that show a failure |
| `identifiers.py`, `excerpt.py` | what a maintainer needs to find a failure in the broker's log, and to repeat it |
"""
