"""Updates the spec for a node's replacement, and finds the settings that only a user can update. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator

import yaml

from fairlead_controller.model.cluster_spec import ClusterConfig, ClusterSpec
from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.model.pools import find_pool_name
from fairlead_controller.spec.documents import set_field
from fairlead_wire.kubernetes.spec_yaml import load_spec_document


def rename_control_plane_node(spec: ClusterSpec, spec_yaml: str, old: str, new: str) -> tuple[ClusterSpec, str]:
    """Return a spec and its YAML with another name in `controlPlane.nodes`. Comments are kept if possible."""
    names = [new if name == old else name for name in spec.spec.control_plane.nodes]
    control_plane = spec.spec.control_plane.model_copy(update={"nodes": tuple(names)})
    renamed = spec.model_copy(update={"spec": spec.spec.model_copy(update={"control_plane": control_plane})})
    document = load_spec_document(spec_yaml).content
    section = "controlPlane" if "controlPlane" in document["spec"] else "control_plane"
    set_field(document["spec"], [section, "nodes"], names)
    for match in re.finditer(re.escape(old), spec_yaml):
        edited = f"{spec_yaml[: match.start()]}{new}{spec_yaml[match.end() :]}"
        try:
            if load_spec_document(edited).content == document:
                return renamed, edited
        except yaml.YAMLError:
            continue
    return renamed, yaml.safe_dump(document, sort_keys=False)


def describe_outdated_settings(config: ClusterConfig, old: Node, new: Node, role: NodeRole) -> Iterator[str]:
    """Yield a warning for each setting that applies to the old server, and does not follow its replacement."""
    settings = config.model_dump(mode="json", by_alias=True, exclude_defaults=True)
    for name in ("nodes", "extraSANs"):  # the first is updated, and a surplus name in a certificate is harmless
        settings.get("controlPlane", {}).pop(name, None)
    identifiers = [item for item in (old.address, old.facts.ipv6_address) if item and item != new.address]
    for path, value in _list_texts(settings, "spec"):
        is_named = path == "spec.endpoint" and value.partition(":")[0] == old.name
        # A CIDR can start with the address, and still include the new server.
        has_address = any(
            re.search(rf"(?<![\w.]){re.escape(item)}(/32|/128)?(?![\w./])", value) for item in identifiers
        )
        if is_named or has_address:
            yield (
                f"{path} still refers to {old.name}. Afterward, change it in the spec and run `fairlead apply`. "
                f"The address of {new.name} is {new.address}."
            )
    pool = find_pool_name(config, old, role)
    if pool and pool != find_pool_name(config, new):
        labels = " ".join(f"{key}={value}" for key, value in config.pools[pool].match.items())
        yield (
            f"{old.name} is in pool {pool}, but {new.name} is not. To add it, run `fairlead node label {new.name} "
            f"{labels}`."
        )


def _list_texts(value: object, path: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, dict):
        for key, child in value.items():
            yield from _list_texts(child, f"{path}.{key}")
    elif isinstance(value, list):
        for index, child in enumerate(value):
            yield from _list_texts(child, f"{path}[{index}]")
