"""Splits the host's firewall into rule sets that can be copied and tested separately.

A packet must pass all of them, because one rule set can drop what another accepts.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from fairlead_agent.firewall.node_firewall_rules import TABLE as NODE_FIREWALL_TABLE
from fairlead_agent.firewall.pod_firewall_rules import TABLE as POD_FIREWALL_TABLE
from fairlead_agent.host.commands import run_checked
from fairlead_agent.host.forwarding import BACKENDS, build_accept_script
from fairlead_agent.host.packet_filter import Firewall

COMPONENT_TABLES = (
    "kube-proxy",
    "flannel-ipv4",
    "flannel-ipv6",
    "flannel-fairlead",
    "cni_hostport",
    "calico",
    NODE_FIREWALL_TABLE.split()[1],
    POD_FIREWALL_TABLE.split()[1],
)
"""The tables of Fairlead and of CNIs. They block nothing that pods need, or that a node needs once it has joined."""
_CNI_CHAIN = re.compile(r"(^:|-[Ajg] )(FAIRLEAD-FENCE|cali-|CILIUM_|ANTREA-|KUBE-(ROUTER|POD-FW|NWPLCY)-)")
"""These chains would apply the NetworkPolicies of real pods to the test packets."""
FRONTENDS_BY_CHAIN = {":ufw-": "ufw", ":ufw6-": "ufw", ":INPUT_ZONES": "firewalld"}
"""The iptables chains that identify the firewall frontend that wrote the rules."""
_BASE_CHAIN = re.compile(r"chain (\S+) \{\s*type \w+ hook (\w+)")
_OWNER_FLAG = re.compile(r"^\s*flags (owner|persist).*$", re.MULTILINE)
"""The flag is stripped, because the kernel deletes an owned table when the program that loaded it exits."""


@dataclass(frozen=True)
class FirewallRuleSet:
    """A copy of one iptables backend or nftables table that can be loaded into another network namespace.

    `author` names the tool that wrote the rules. `loads` lists the commands that load them, each with its stdin.
    `chains` maps each hook to its base chain.
    """

    author: str
    loads: tuple[tuple[tuple[str, ...], str], ...]
    chains: Mapping[str, str] = field(default_factory=dict)


def build_iptables_rule_set(backend: str, saved: str, pod_cidr: str) -> FirewallRuleSet:
    """Build a rule set from `iptables-save` output, including the accept rules for pods that the agent would add."""
    text = "\n".join((*_iter_copyable_lines(saved), ""))
    author = next(
        (name for marker, name in FRONTENDS_BY_CHAIN.items() if marker in saved), backend.removesuffix("-nft")
    )
    restore = f"{backend}-restore"
    loads = (((restore,), text), ((restore, "--noflush"), build_accept_script(text, pod_cidr)))
    return FirewallRuleSet(author, loads, {"input": "INPUT", "forward": "FORWARD"})


def build_nftables_rule_set(table: str, nft_output: str) -> FirewallRuleSet:
    """Build a rule set from the output of `nft list table`. `table` is the table's family and name."""
    chains = {hook: f"{table} {name}" for name, hook in _BASE_CHAIN.findall(nft_output)}
    author = "firewalld" if table.endswith(" firewalld") else "nftables"
    return FirewallRuleSet(author, ((("nft", "-f", "-"), _OWNER_FLAG.sub("", nft_output)),), chains)


def list_native_nft_tables(nft_output: str, saved: str, family: str) -> tuple[str, ...]:
    """Return the nftables tables for `family` (ip or ip6) that belong to neither iptables nor a Fairlead component.

    The inputs are the output of `nft list tables` and `iptables-save`.
    """
    incompatible = set(re.findall(r"^# Table `(\S+)'", saved, re.MULTILINE))
    iptables_tables = {
        f"{family} {name}" for name in re.findall(r"^\*(\S+)", saved, re.MULTILINE) if name not in incompatible
    }
    tables = (line.removeprefix("table ").strip() for line in nft_output.splitlines())
    return tuple(
        table
        for table in tables
        if table.startswith((f"{family} ", "inet "))
        and table not in iptables_tables
        and table.split()[1] not in COMPONENT_TABLES
    )


async def read_host_rule_sets(prefix: tuple[str, ...], pod_cidr: str) -> tuple[FirewallRuleSet, ...]:
    """Read the host's iptables and nftables rule sets for the pod CIDR's address family. Raises HostFailure."""
    firewall = Firewall(prefix)
    family, backends = ("ip6", BACKENDS[6]) if ":" in pod_cidr else ("ip", BACKENDS[4])
    saved = {backend: await firewall.dump_rules(backend) for backend in backends}
    native_tables = list_native_nft_tables(
        await run_checked((*prefix, "nft", "list", "tables")), saved[backends[0]], family
    )
    return (
        *(build_iptables_rule_set(backend, text, pod_cidr) for backend, text in saved.items() if text),
        *[
            build_nftables_rule_set(table, await run_checked((*prefix, "nft", "-sy", "list", "table", *table.split())))
            for table in native_tables
        ],
    )


def _iter_copyable_lines(saved: str) -> Iterator[str]:
    """Yield `iptables-save` lines, except the nat table, which blocks nothing, CNI chains, and rules with an ipset."""
    table = ""
    for line in saved.splitlines():
        table = line if line.startswith("*") else table
        if table != "*nat" and "--match-set" not in line and not _CNI_CHAIN.search(line):
            yield line
