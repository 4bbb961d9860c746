"""Validates hostnames and IP addresses that users enter."""

from __future__ import annotations

import re
from ipaddress import ip_address

_LABEL = r"[A-Za-z0-9]([A-Za-z0-9-]*[A-Za-z0-9])?"
_HOSTNAME_PATTERN = re.compile(rf"({_LABEL}\.)*(?![0-9]+\Z){_LABEL}")
_MAX_HOSTNAME_LENGTH = 253


def is_host_name(text: str) -> bool:
    """Return whether the text is a valid DNS name. A numeric last label means a (possibly mistyped) IP address."""
    return len(text) <= _MAX_HOSTNAME_LENGTH and _HOSTNAME_PATTERN.fullmatch(text) is not None


def is_host(text: str) -> bool:
    """Return whether the text is a valid DNS name or IP address."""
    if is_host_name(text):
        return True
    try:
        ip_address(text)
    except ValueError:
        return False
    return True


def split_address(address: str) -> tuple[str, int]:
    """Split "HOST:PORT" into the host without brackets and the port. The port is 0 if it is missing."""
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port) if port.isascii() and port.isdecimal() and len(port) <= 5 else 0


def join_address(host: str, port: int) -> str:
    """Return "HOST:PORT", with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_address(text: str) -> bool:
    """Return whether the text is a valid "HOST:PORT"."""
    host, port = split_address(text)
    return is_host(host) and 0 < port < 65536 and text == join_address(host, port)
