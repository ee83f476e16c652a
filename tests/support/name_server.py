"""A name server for the hosts of `hosts.py`: `python name_server.py ADDRESS FILE`.

It reads the JSON file for each query. An entry has a name, and its IPv4 addresses and the seconds until the response.
With `null` instead of addresses, the response is SERVFAIL. Any other name gets NXDOMAIN.
"""

import json
import socket
import struct
import sys
import threading
from pathlib import Path

SERVFAIL, NXDOMAIN = 2, 3
TYPE_A = 1


def respond(query, names):
    """Return the response, and its delay."""
    labels, end = [], 12
    while length := query[end]:
        labels.append(query[end + 1 : end + 1 + length].decode())
        end += 1 + length
    name = ".".join(labels)
    addresses, seconds = names.get(name, ([], 0))
    code = 0 if name in names else NXDOMAIN
    if addresses is None:
        code = SERVFAIL
    if code or query[end + 2] != TYPE_A:
        addresses = []
    head = query[:2] + struct.pack(">5H", 0x8180 | code, 1, len(addresses), 0, 0) + query[12 : end + 5]
    records = (struct.pack(">HHHIH", 0xC00C, TYPE_A, 1, 0, 4) + socket.inet_aton(address) for address in addresses)
    return head + b"".join(records), seconds


def serve(address, file):
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind((address, 53))
        print("ready", flush=True)  # noqa: T201  # the test waits for it
        while True:
            query, peer = server.recvfrom(512)
            response, seconds = respond(query, json.loads(file.read_text(encoding="utf-8")))
            threading.Timer(seconds, server.sendto, (response, peer)).start()


if __name__ == "__main__":
    serve(sys.argv[1], Path(sys.argv[2]))
