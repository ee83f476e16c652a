"""The hash by which Kafka's Java client chooses the partition of a key."""


def murmur2(data: bytes) -> int:
    """Kafka's hash of a key, unsigned: MurmurHash2 with Kafka's seed.

    A key goes to partition `(murmur2(key) & 0x7FFFFFFF) % partitions`.

    >>> murmur2(b"21")
    3321034988
    """
    mask = 0xFFFFFFFF
    length = len(data)
    state = (0x9747B28C ^ length) & mask
    whole = length & ~3
    for position in range(0, whole, 4):
        word = int.from_bytes(data[position : position + 4], "little") * 0x5BD1E995 & mask
        word = (word ^ (word >> 24)) * 0x5BD1E995 & mask
        state = (state * 0x5BD1E995 & mask) ^ word
    if length & 3:
        state = ((state ^ int.from_bytes(data[whole:], "little")) * 0x5BD1E995) & mask
    state = ((state ^ (state >> 13)) * 0x5BD1E995) & mask
    return state ^ (state >> 15)
