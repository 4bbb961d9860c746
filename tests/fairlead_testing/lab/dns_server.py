"""Runs an authoritative DNS server on a lab's network, in place of a provider's or a company's resolver."""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import IPv4Address

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab

ROOT_ZONE = ". 60 IN SOA ns.test. admin.test. 1 60 60 60 60\n. 60 IN NS ns.test.\n"


def start_dns_server(lab: Lab, address: IPv4Address, records: Mapping[str, str]) -> None:
    """Start a DNS server that resolves only the names in `records`. It is removed with the lab."""
    directory = lab.directory / f"dns-{address}"
    directory.mkdir()
    (directory / "Corefile").write_text(". {\n  file /dns/root.zone\n}\n", encoding="utf-8")
    zone = ROOT_ZONE + "".join(f"{name}. 60 IN A {value}\n" for name, value in records.items())
    (directory / "root.zone").write_text(zone, encoding="utf-8")
    [coredns] = ImageBuilder().load(["coredns"]).values()
    options = ("--pull=never", "--user=0", "--label", lab.label, "--network", lab.network, "--ip", str(address))
    docker.run("run", "--detach", *options, f"--volume={directory}:/dns:ro", coredns.images[0], "-conf=/dns/Corefile")
