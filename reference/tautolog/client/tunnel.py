"""Connects to a broker through the proxy of `-X proxy.url=…`: with HTTP's CONNECT, or with SOCKS 5 (RFC 1928 and RFC 1929).

kafka-python knows the same addresses, so the config has the same effect on all connections of a command.
This is not python-socks, which takes the first packet for the whole response to CONNECT.
"""

from __future__ import annotations

import base64
import socket
from ipaddress import ip_address
from typing import Final
from urllib.parse import SplitResult, urlsplit

from tautolog.client.connection import receive
from tautolog.client.errors import InvalidInput

LONGEST_HEAD: Final = 1 << 16


def connect(url: str, host: str, port: int, seconds: float) -> socket.socket:
    """Return a socket whose other end is `host`. Raises `OSError`."""
    try:
        proxy = urlsplit(url)
        address = proxy.hostname, proxy.port
    except ValueError:
        address = None, None
    if address[0] is None or address[1] is None or proxy.scheme not in {"http", "socks5", "socks5h"}:
        raise InvalidInput("proxy.url: write http://HOST:PORT, socks5://HOST:PORT or socks5h://HOST:PORT")
    connected = socket.create_connection((address[0], address[1]), seconds)
    try:
        (_http if proxy.scheme == "http" else _socks)(connected, proxy, host, port)
    except BaseException:
        connected.close()
        raise
    return connected


def _http(connected: socket.socket, proxy: SplitResult, host: str, port: int) -> None:
    target = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    lines = [f"CONNECT {target} HTTP/1.1", f"Host: {target}"]
    if proxy.username and proxy.password:
        login = base64.b64encode(f"{proxy.username}:{proxy.password}".encode()).decode()
        lines.append(f"Proxy-Authorization: Basic {login}")
    connected.sendall("\r\n".join([*lines, "", ""]).encode())
    head = b""
    while not head.endswith(b"\r\n\r\n") and len(head) < LONGEST_HEAD:
        head += receive(connected, 1)
    status = head.partition(b"\r\n")[0].partition(b" ")[2]
    if not status.startswith(b"2"):
        raise ConnectionRefusedError(f"the proxy responded with {status.decode(errors='replace')}")


def _socks(connected: socket.socket, proxy: SplitResult, host: str, port: int) -> None:
    def sized(text: str) -> bytes:
        return bytes([len(text.encode())]) + text.encode()

    login = sized(proxy.username) + sized(proxy.password) if proxy.username and proxy.password else b""
    method = b"\x02" if login else b"\x00"
    connected.sendall(b"\x05\x01" + method)
    accepted = receive(connected, 2)[1:] == method
    if accepted and login:
        connected.sendall(b"\x01" + login)
        accepted = not receive(connected, 2)[1]
    if not accepted:
        raise ConnectionRefusedError("the proxy rejected the credentials")
    if proxy.scheme == "socks5h":  # the proxy looks the name up
        target = b"\x03" + sized(host)
    else:
        found = ip_address(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0][4][0])
        target = (b"\x01" if found.version == 4 else b"\x04") + found.packed
    connected.sendall(b"\x05\x01\x00" + target + port.to_bytes(2))
    _, error, _, kind = receive(connected, 4)
    if error:
        raise ConnectionRefusedError(f"the proxy responded with SOCKS error {error}")
    receive(connected, ({1: 4, 4: 16}.get(kind) or receive(connected, 1)[0]) + 2)  # its own address and port
