"""`once`: one effect for each message, in an ordinary PostgreSQL transaction of the application.

The transaction first inserts the message's id, so the id and the effect are committed together or not at all. The worker may deliver the
message any number of times: the unique index lets one transaction insert the id, and makes the others wait for its outcome.

All that a repetition skips must therefore be in that transaction. `block.py` has the rules that follow from this, `claims.py` the SQL,
`transactions.py` what differs between the libraries, and `interface.py` puts them together.
"""
