"""Generates the spec of the lab's cluster."""

from __future__ import annotations

import re
from ipaddress import IPv4Address
from pathlib import Path

from fairlead_cli.lab import ipv6, network, settings
from fairlead_cli.lab.names import AddonSet, Lab, PodRuntime, SecurityProfile
from fairlead_cli.system.shipped_files import SPEC

RELEASE_LINE = re.compile(r"^(\s*kubernetes: )\S+", re.MULTILINE)
NO_ADDONS = "  addons: {localStorage: false, metricsServer: false, networkPolicies: false}\n"
DUAL_STACK = """\
  network:
    pods: [10.244.0.0/16, "fd00:10:244::/56"]
    services: [10.96.0.0/12, "fd00:10:96::/112"]
"""
_REDUCED_ADDONS = {AddonSet.BASIC: "  addons: {metricsServer: false}\n", AddonSet.NONE: NO_ADDONS}


def prepare_spec(lab: Lab) -> Path:
    """Return the path of the spec to apply: the shipped one, or a copy that is written with the lab's settings."""
    text = SPEC.read_text(encoding="utf-8")
    customized = text.replace("name: lab", f"name: {lab.name}", 1).replace(
        "count: 1", f"count: {lab.control_planes}", 1
    )
    if lab.kubernetes:
        customized = RELEASE_LINE.sub(rf"\g<1>{lab.kubernetes}", customized)
    if settings.load_runtime(lab.name) is PodRuntime.CONTAINERD:
        customized += "  runtime: containerd\n"
    if settings.load_profile(lab.name) is SecurityProfile.CIS:
        customized += "  security: {profile: cis}\n"
    if lab.dual_stack_marker.exists():
        customized += DUAL_STACK
    customized += _format_addons(lab)
    if customized == text and not (lab.directory / "spec").exists():  # never leave an outdated copy
        return SPEC
    directory = lab.directory / "spec"
    zones = directory / "zones"
    zones.mkdir(parents=True, exist_ok=True)
    for zone in (SPEC.parent / "zones").iterdir():
        (zones / zone.name).write_bytes(zone.read_bytes())
    copy = directory / "cluster.yaml"
    copy.write_text(customized, "utf-8")
    return copy


def _format_addons(lab: Lab) -> str:
    """Return the YAML `addons` section of the lab's spec, with the requested add-ons unless they are deferred."""
    addon_set = AddonSet.NONE if lab.addons_deferred_marker.exists() else settings.load_addons(lab.name)
    if addon_set is AddonSet.ALL:
        addresses = network.require_addresses(lab).load_balancer_range
        if lab.dual_stack_marker.exists():
            first, last = (ipv6.derive_address(IPv4Address(end)) for end in addresses.split("-"))
            addresses += f', "{first}-{last}"'
        return f"  addons:\n    loadBalancer: {{addresses: [{addresses}]}}\n    ingress: true\n"
    return _REDUCED_ADDONS.get(addon_set, "")
