"""Warns about the dangers of a user's own encryption and authentication settings for the API server."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import yaml

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.model.security.settings import get_apiserver_flags
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan.catalog import APISERVER
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.spec.file_rules import get_first_document
from fairlead_controller.spec.manifest_size import find_size_problem
from fairlead_controller.spec.manifest_yaml import convert_json
from fairlead_wire.kubernetes.encryption import CONFIG_FLAG
from fairlead_wire.protocol.component_files import get_files_directory

_MALFORMED = (yaml.YAMLError, AttributeError, KeyError, TypeError, ValueError, RecursionError)
"""The API server rejects a malformed file itself, and the agent then rolls back its container."""


def list_dropped_keys(old: Cluster | None, new: Cluster) -> Iterator[Impact]:
    """Yield a warning if a revision removes or changes a key in the user's own EncryptionConfiguration."""
    if old is None:
        return
    dropped = _read_encryption_keys(old) - _read_encryption_keys(new)
    if names := sorted({name for _, name, _ in dropped}):
        message = (
            f"Your own {CONFIG_FLAG} no longer has the key {join_names(names)}. Objects that are still encrypted with "
            "it become unreadable, including those in older snapshots. Rewrite the objects first, and keep a copy of "
            "the key."
        )
        yield Impact(ImpactKind.DATA_STRANDED, f"cluster/{new.name}", message)


def list_group_prefix_notes(cluster: Cluster) -> Iterator[str]:
    """Yield a note if the user's own OIDC settings accept group names from the provider unchanged."""
    flags = get_apiserver_flags(cluster.spec.spec)
    has_plain_groups = bool(flags.get("oidc-groups-claim")) and not flags.get("oidc-groups-prefix")
    with suppress(*_MALFORMED):
        issuers = _read_flag_file(cluster, "authentication-config")["jwt"]
        mappings = [issuer["claimMappings"].get("groups") or {} for issuer in issuers]
        has_plain_groups |= any(groups.get("claim") and not groups.get("prefix") for groups in mappings)
    if has_plain_groups:
        yield (
            "Security: the API server's OIDC groups have no prefix, so the provider can grant full access with the "
            "group system:masters. Set a group prefix, such as `oidc:`."
        )


def _read_encryption_keys(cluster: Cluster) -> set[tuple[str, str, str]]:
    """Return the provider, name and secret of each key. Decryption requires all three to match."""
    keys: set[tuple[str, str, str]] = set()
    with suppress(*_MALFORMED):
        for resource in _read_flag_file(cluster, CONFIG_FLAG)["resources"]:
            for provider in resource["providers"]:
                for kind, settings in provider.items():
                    keys.update((kind, str(key["name"]), key["secret"]) for key in (settings or {}).get("keys", ()))
    return keys


def _read_flag_file(cluster: Cluster, flag: str) -> Any:
    """Parse the YAML file that an API server flag names. Raises `KeyError` if the spec has no such flag or file."""
    options = cluster.spec.spec.components.get(APISERVER, ComponentOptions())
    path = get_apiserver_flags(cluster.spec.spec)[flag]
    name = path.removeprefix(f"{get_files_directory(APISERVER)}/")
    text = get_first_document(cluster.files[options.files[name]])
    if find_size_problem({name: text}):
        raise ValueError("the file is too large with its YAML aliases expanded")
    return yaml.load(convert_json(text), yaml.CSafeLoader)  # the parser that measured the size
