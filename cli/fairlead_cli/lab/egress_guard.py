"""Rejects packets that a lab's servers send to private addresses outside the lab, and counts them.

Service and pod CIDRs are private. A packet for them that reaches the gateway would continue into the network of this
machine, where a real host can have that address. The rules are an nftables table on this machine, so a firewall flush
or a reboot of a server does not affect them. Tests call `count_leaked_packets` to assert that no such packet was sent.

`nft` runs in a container, so that the lab does not require root. A container that is never started records the image,
and keeps Docker from pruning it before `lab down` has deleted the table.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import socket
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from pathlib import Path
from urllib.parse import urlsplit

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.lab import ipv6, network, servers
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab

Cidr = IPv4Network | IPv6Network
PRIVATE_CIDRS = ("10.0.0.0/8", "100.64.0.0/10", "169.254.0.0/16", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")
ALLOW_VARIABLE = "FAIRLEAD_LAB_ALLOW"
DESTINATION_VARIABLES = (
    ALLOW_VARIABLE,
    "FAIRLEAD_REGISTRY_MIRROR",
    "FAIRLEAD_DOWNLOAD_MIRROR",
    "FAIRLEAD_DEBIAN_MIRROR",
    "GOPROXY",
    *(name for scheme in ("http", "https", "all") for name in (f"{scheme}_proxy", f"{scheme.upper()}_PROXY")),
)
_FAMILIES = {4: "ip", 6: "ip6"}
_STATUS = "rejects private addresses outside the lab"
_ADVICE = "Check that the kernel supports nftables and is Linux 5.9 or later, then run the command again"


def count_leaked_packets(lab: Lab, cidrs: Collection[str] = PRIVATE_CIDRS) -> Counter[tuple[str, str]]:
    """Return the number of rejected packets for destinations in `cidrs`, by source and destination address.

    The counts only grow until `lab down` or a reboot of this machine. Raises StepError if the lab has no guard.
    """
    image = _find_image(lab)
    if image is None:
        raise StepError(f"lab `{lab.name}` has no egress guard", f"Run `{lab.format_command('up')}` to create it")
    return parse_counts(_run_nft(lab, image, f"list table {_get_table(lab)}", "--json"), cidrs)


def parse_counts(listing: str, cidrs: Collection[str]) -> Counter[tuple[str, str]]:
    """Return the packet counts in the table's JSON listing, for destinations in `cidrs`."""
    counts: Counter[tuple[str, str]] = Counter()
    for entry in json.loads(listing)["nftables"]:
        for element in entry.get("set", {}).get("elem", ()):
            source, destination = element["elem"]["val"]["concat"]
            if any(ip_address(destination) in ip_network(cidr) for cidr in cidrs):
                counts[source, destination] = element["elem"]["counter"]["packets"]
    return counts


def check_guard(lab: Lab) -> str | None:
    """Return a status if this machine has the current rules, otherwise None."""
    image = _find_image(lab)
    is_current = image is not None and _format_version(_build_script(lab)) in _list_rules(lab, image)
    return _STATUS if is_current else None


def ensure_guard(lab: Lab, image: str) -> str:
    """Write the rules with the `nft` program of `image`, and return a status. Existing counts are kept."""
    script = _build_script(lab)
    if _find_image(lab) is None:
        options = ["--pull=never", "--name", get_container(lab), "--label", lab.label, "--network", "none"]
        docker.run("create", *options, "--entrypoint", "true", image)
    version_rule = f'add rule {_get_table(lab)} outbound return comment "{_format_version(script)}"\n'
    _run_nft(lab, image, script + version_rule)
    return _STATUS


def remove_guard(lab: Lab) -> bool:
    """Delete the rules and the container, and return whether the lab had a guard."""
    image = _find_image(lab)
    if image is None:
        return False
    if _list_rules(lab, image):
        _run_nft(lab, image, f"delete table {_get_table(lab)}")
    docker.run("container", "rm", "--force", "--volumes", get_container(lab))
    return True


def list_configured_destinations(environment: Mapping[str, str]) -> Iterator[Cidr]:
    """Yield the addresses of the proxies, mirrors and other hosts that the environment names."""
    for name in DESTINATION_VARIABLES:
        for entry in re.findall(r"[^,|\s]+", environment.get(name, "")):
            if name == "GOPROXY" and entry in ("direct", "off"):
                continue
            cidrs = _resolve(entry)
            if name == ALLOW_VARIABLE and not cidrs:
                raise StepError(
                    f"`{entry}` in {name} is not an IP address, a CIDR or a hostname that resolves",
                    "Correct the variable, then run the command again",
                )
            yield from cidrs


def render_script(table: str, bridge: str, mac: str, allowed: Iterable[Cidr], resolvers: Iterable[str]) -> str:
    """Return the input for `nft` that creates or updates the table in one transaction.

    Before routing, the rules also see packets that this machine would drop, such as IPv6 without forwarding. The MAC
    address excludes the packets between servers, which `br_netfilter` passes to the same hook.
    """
    rules = ["ct direction reply return", "fib daddr type local return"]
    rules += sorted({f"{_FAMILIES[cidr.version]} daddr {cidr} return" for cidr in allowed})
    rules += [f"ip daddr {address} meta l4proto {{ tcp, udp }} th dport 53 return" for address in resolvers]
    rules += [f"{_FAMILIES[ip_network(cidr).version]} daddr {cidr} goto refuse" for cidr in PRIVATE_CIDRS]
    chains = {
        "refuse": [
            *(f"update @rejected{version} {{ {ip} saddr . {ip} daddr counter }}" for version, ip in _FAMILIES.items()),
            "meta l4proto tcp reject with tcp reset",
            "reject with icmpx type admin-prohibited",
        ],
        "outbound": rules,
        "prerouting": [f'iifname "{bridge}" ether daddr {mac} jump outbound'],
        "forward": [f'iifname "{bridge}" oifname != "{bridge}" ct status & dnat == 0 jump outbound'],
    }
    lines = [f"add table {table}"]
    for version in _FAMILIES:
        key = f"ipv{version}_addr . ipv{version}_addr"
        lines.append(f"add set {table} rejected{version} {{ type {key}; flags dynamic; size 65535; }}")
    for chain, chain_rules in chains.items():
        hook = f" {{ type filter hook {chain} priority mangle; }}" if chain in ("prerouting", "forward") else ""
        lines += [f"add chain {table} {chain}{hook}", f"flush chain {table} {chain}"]
        lines += [f"add rule {table} {chain} {rule}" for rule in chain_rules]
    return "".join(f"{line}\n" for line in lines)


def _build_script(lab: Lab) -> str:
    addresses = network.require_addresses(lab)
    allowed = [addresses.subnet, ip_network((ipv6.derive_address(addresses.host), 64), strict=False)]
    if second := network.find_second_addresses(lab):
        allowed.append(second.subnet)
    allowed += list_configured_destinations(os.environ)
    try:
        mac = Path("/sys/class/net", lab.bridge, "address").read_text(encoding="ascii").strip()
    except OSError as error:
        raise StepError(f"cannot read the lab's bridge {lab.bridge}: {error.strerror}", docker.ADVICE) from error
    return render_script(_get_table(lab), lab.bridge, mac, filter(_is_private, allowed), servers.find_nameservers())


def _is_private(cidr: Cidr) -> bool:
    """Return whether a CIDR needs an exception. The public addresses of a mirror change with each DNS query."""
    return any(cidr.overlaps(ip_network(private)) for private in PRIVATE_CIDRS)


def _resolve(entry: str) -> list[Cidr]:
    """Return the addresses of a CIDR, a hostname or a URL, or nothing if it is invalid or does not resolve."""
    with suppress(ValueError):
        cidr = ip_network(entry, strict=False)
        return [] if "%" in entry else [cidr]  # an IPv6 zone can be any text
    if re.fullmatch(r"[\d.]+/.*", entry):
        return []
    with suppress(ValueError, OSError):
        if host := urlsplit(entry if "://" in entry else f"//{entry}").hostname:
            return [ip_network(record[4][0]) for record in socket.getaddrinfo(host, None)]
    return []


def _format_version(script: str) -> str:
    return f"version {hashlib.sha256(script.encode()).hexdigest()[:16]}"


def _get_table(lab: Lab) -> str:
    return f"inet fairlead-lab-{lab.name}"


def get_container(lab: Lab) -> str:
    """Return the name of the container that records the image."""
    return f"{lab.name}-egress-guard"


def _find_image(lab: Lab) -> str | None:
    details = docker.inspect("container", get_container(lab))
    return str(details["Image"]) if details else None


def _list_rules(lab: Lab, image: str) -> str:
    """Return the table, or "" if it is missing, as after a reboot or on a kernel without nftables."""
    try:
        return _run_nft(lab, image, f"list table {_get_table(lab)}", "--terse")
    except StepError:
        return ""


def _run_nft(lab: Lab, image: str, script: str, *options: str) -> str:
    container = [*network.list_host_network_arguments(lab), "--interactive", "--entrypoint", "nft", image]
    return docker.run(*container, *options, "--file", "-", stdin=script, advice=_ADVICE)
