"""Lets the proxy of a dependency answer a request with an error of its protocol, so that the server never executes it.

The program must get only what the real server could have sent at that place, or the test would blame it for a failure that cannot
happen. So a parser follows its connection from the first byte, and offers to refuse a request only if it is sure. It gives up at
the first byte that it does not understand, and then lets all bytes pass.

Redis and PostgreSQL have state that an error changes: a transaction is aborted, and the rest of a pipeline is skipped. The parsers do
not imitate that. They send the server a request that fails at the same place, and change only the text of its error.

`parser` has the interface, and `choice` recognizes the protocol.
"""
