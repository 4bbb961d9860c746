"""The assigned file that lists the cluster's CIDRs whose packets must not follow a node's default route."""

from __future__ import annotations

import json
from dataclasses import dataclass
from ipaddress import IPv4Network, IPv6Network, ip_network

from fairlead_wire.protocol.assignment import Assignment, FileSpec
from fairlead_wire.protocol.task import to_canonical_json

LEAK_GUARD_PATH = "/etc/kubernetes/pod-network/leak-guard.json"
Cidr = IPv4Network | IPv6Network


@dataclass(frozen=True)
class GuardedCidrs:
    """The Service CIDRs, and the pod CIDRs if flannel routes them."""

    services: tuple[Cidr, ...] = ()
    pods: tuple[Cidr, ...] = ()

    @property
    def all(self) -> tuple[Cidr, ...]:
        return (*self.services, *self.pods)


def encode_guarded_cidrs(cidrs: GuardedCidrs) -> FileSpec:
    """Return the file for a node's assignment."""
    document = {"services": list(map(str, cidrs.services)), "pods": list(map(str, cidrs.pods))}
    return FileSpec.from_content(LEAK_GUARD_PATH, f"{to_canonical_json(document)}\n")


def find_leak_guard_file(assignment: Assignment) -> FileSpec | None:
    """Return an assignment's file, or None if the node has no leak guard."""
    return next((file for file in assignment.files if file.path == LEAK_GUARD_PATH), None)


def decode_guarded_cidrs(file: FileSpec) -> GuardedCidrs:
    """Parse the result of `encode_guarded_cidrs`. Raises `ValueError` for a malformed file."""
    try:
        document = json.loads(file.content)
        return GuardedCidrs(tuple(map(_parse_cidr, document["services"])), tuple(map(_parse_cidr, document["pods"])))
    except (KeyError, TypeError, ValueError) as error:
        raise ValueError(f"{file.path} is malformed: {error!r}") from None


def _parse_cidr(text: str) -> Cidr:
    if "%" in text:  # Python accepts any text as the zone of an IPv6 address, which would become part of a command
        raise ValueError(f"{text!r} has a zone")
    return ip_network(text)
