"""Reads and merges kubeconfig files.

The fields are those of client-go's clientcmd/api/v1.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

import yaml

from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.kubernetes.kubeconfigs import Kubeconfig as Kubeconfig
from fairlead_wire.kubernetes.kubeconfigs import assemble_kubeconfig as assemble_kubeconfig
from fairlead_wire.kubernetes.kubeconfigs import build_kubeconfig as build_kubeconfig
from fairlead_wire.kubernetes.kubeconfigs import build_node_context_name as build_node_context_name
from fairlead_wire.kubernetes.kubeconfigs import dump_kubeconfig as dump_kubeconfig
from fairlead_wire.util.config_paths import get_home
from fairlead_wire.util.text_files import read_text

SECTIONS = ("clusters", "users", "contexts")


def get_servers(config: Kubeconfig) -> dict[str, dict[str, Any]]:
    """Return the `cluster` entries by name. Changing an entry changes the kubeconfig."""
    entries = config.get("clusters") or ()
    return {str(entry.get("name")): entry["cluster"] for entry in entries if isinstance(entry.get("cluster"), dict)}


def keep_routes(config: Kubeconfig, previous: Kubeconfig) -> None:
    """Copy the public and tunnel addresses from a previous kubeconfig of the cluster, which may grant other access."""
    servers = get_servers(config)
    routes = {
        config["current-context"] + "".join(name.partition("@")[1:]): server
        for name, server in get_servers(previous).items()
        if "tls-server-name" in server
    }
    removed = [server.get("server") for name, server in routes.items() if name not in servers]
    routed = [name for name in servers if name in routes and routes[name].get("server") not in removed]
    for name in routed:
        servers[name] |= {key: routes[name].get(key) for key in ("server", "tls-server-name")}
    if routed:
        set_default_server(config, routed[0])


def set_default_server(config: Kubeconfig, name: str) -> None:
    """Point the current context of a cluster's kubeconfig at the API server of the context `name`."""
    servers = get_servers(config)
    selected = dict(servers[name])
    servers[config["current-context"]].clear()
    servers[config["current-context"]].update(selected)


def merge_kubeconfigs(base: Kubeconfig, added: Kubeconfig) -> Kubeconfig:
    """Return `base` with the entries of `added`, which replace those of the same cluster and become current."""
    result = dict(base) or {"apiVersion": "v1", "kind": "Config"}
    node_prefix = build_node_context_name(added["current-context"], "")  # control plane nodes may have been removed
    for section in SECTIONS:
        added_names = {entry["name"] for entry in added[section]}
        existing = [(str(entry.get("name")), entry) for entry in result.get(section) or []]
        retained = [entry for name, entry in existing if name not in added_names and not name.startswith(node_prefix)]
        result[section] = [*retained, *added[section]]
    result["current-context"] = added["current-context"]
    return result


def remove_plugin_entries(config: Kubeconfig, fairlead_contexts: Collection[str]) -> Kubeconfig:
    """Return a kubeconfig without the clusters whose credentials come from one of these Fairlead contexts."""
    options = {f"--context={name}" for name in fairlead_contexts}
    users = {
        entry["name"]
        for entry in config.get("users") or []
        if str(entry.get("name")).startswith("fairlead-")
        and options.intersection(((entry.get("user") or {}).get("exec") or {}).get("args") or ())
    }

    def is_removed(name: object) -> bool:
        return str(name) in users or str(name).rpartition("@")[0] in users

    sections = {
        key: [entry for entry in config[key] if not is_removed(entry.get("name"))]
        for key in SECTIONS
        if config.get(key)
    }
    return config | sections | ({"current-context": ""} if is_removed(config.get("current-context")) else {})


def read_kubeconfig(path: Path) -> Kubeconfig:
    """Return the kubeconfig at `path`, or an empty one if the file does not exist.

    Raises Invalid if the file is not a kubeconfig.
    """
    content = None
    problems = []
    try:
        content = (yaml.safe_load(read_text(path, "#")) if path.exists() else None) or {}
    except yaml.MarkedYAMLError as error:
        location = f"{path}:{error.problem_mark.line + 1}" if error.problem_mark else str(path)
        problems = [Problem(location, f"invalid YAML: {error.problem}")]
    except Invalid as error:
        problems = [Problem("", str(error))]
    except (OSError, ValueError, RecursionError, yaml.YAMLError) as error:
        problems = [Problem(str(path), f"cannot be read: {error}")]
    if not isinstance(content, dict) or not all(_is_list_of_maps(content.get(section)) for section in SECTIONS):
        message = f"{path} is not a valid kubeconfig. The file was not changed."
        raise Invalid(message, "Use --out FILE instead of --merge.", problems)
    return content


def _is_list_of_maps(value: object) -> bool:
    """Return whether a kubeconfig section is a list of dicts or is absent (None)."""
    return value is None or (isinstance(value, list) and all(isinstance(entry, dict) for entry in value))


def get_default_path(environment: Mapping[str, str] = os.environ) -> Path:
    """Return the file that kubectl would write to: the first one in KUBECONFIG, or else ~/.kube/config."""
    paths = [part for part in environment.get("KUBECONFIG", "").split(os.pathsep) if part]
    return Path(paths[0]) if paths else get_home() / ".kube" / "config"
