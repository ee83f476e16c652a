"""One call of each command that needs nothing but a cluster. Tests run these without the extras, and as on Windows."""

CLIENT_COMMANDS = {
    "topic create {name}": 0,
    "produce {name} --compression zstd": 0,
    "produce {name} --compression gzip": 0,
    "produce {name} --compression snappy": 0,
    "produce {name} --compression lz4": 0,
    "consume {name} --group {name}-2": 0,
    "group describe {name}-2": 0,
    "group list": 0,
    "backup {name} saved.gz": 0,
    "restore saved.gz --topic {name}-2 -X compression.type=zstd": 0,
    "dead-letters list {name}": 0,
    "keys list {name}-2": 1,  # the group has no worker
    "cluster": 0,
    "cluster confirm-date 2000-01-01": 1,  # the broker has another date
    "transaction list": 0,
    "tenant list": 1,  # the broker has no authorizer
    "top --interval 100ms --json": 0,
    "features": 0,
    "quota list": 0,
    "user list": 0,
    "acl list": 1,  # the broker has no authorizer
}
"""The arguments and the exit code, in the order of the calls. `{name}` is a name that the cluster does not have yet."""
