"""The real object stores behind `remote.storage.url`: those of the clouds, and a directory.

A request has 30 seconds, and more for its bytes and for the transfers beside it. After a timeout, the next transfers get twice as much
for their bytes.
"""
