"""The two sides of a comparison. One `Client` serves both, so they get the same bytes, apart from names and ids.

| module | job |
|---|---|
| `brokers.py` | the interface of a side: connections that carry frames, and a clock |
| `sockets.py`, `reference.py` | real brokers, and Tautolog's in the simulator |
| `client.py` | routes the requests of one example, and retries transient errors |
| `symbols.py` | what each symbol stands for on one side |
| `wire.py`, `batches.py` | turn values into bytes, and back |
| `normal.py` | turns a response into symbols, and leaves out what says nothing about a broker |
| `versions.py` | the advertised versions on which clients depend |
| `offer.py` | asks the target for its versions, brokers and settings |
"""
