"""Renders the first draft of the .mod file of a new Kubernetes or etcd release, for `go mod tidy` to complete."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from fairlead_cli.builder.releases import get_minor_version

STAGING_MODULE = re.compile(r"^\s*(k8s\.io/\S+) => \./staging/", re.MULTILINE)
RAISED_LIBRARIES = ("golang.org/x/", "google.golang.org/")
"""The libraries that are newer than upstream pins them, for security fixes."""
ETCD_LIBRARIES = "go.etcd.io/etcd/"


def render_kubernetes_pins(
    release: str, upstream: str, template: str, template_versions: Mapping[str, str], packages: Iterable[str]
) -> str:
    """Return the draft for a Kubernetes release whose own go.mod is `upstream`.

    `template` is the .mod file of an existing release, and `template_versions` has its requirements. The etcd client
    is kept only within a minor version, because its API differs between minor versions of etcd.
    """
    is_patch = get_minor_version(template_versions["k8s.io/kubernetes"]) == get_minor_version(release)
    shared_libraries = (*RAISED_LIBRARIES, ETCD_LIBRARIES) if is_patch else RAISED_LIBRARIES
    versions = {"k8s.io/kubernetes": release} | _filter_versions(template_versions, shared_libraries)
    staging_version = release.replace("v1.", "v0.", 1)
    replacements = [f"{path} => {path} {staging_version}" for path in STAGING_MODULE.findall(upstream)]
    return _render_pins(template, versions, replacements, packages)


def render_etcd_pins(version: str, template: str, template_versions: Mapping[str, str], packages: Iterable[str]) -> str:
    """Return the draft for an etcd version such as "v3.6.18". Each of etcd's programs is a module."""
    modules = dict.fromkeys(packages, version)
    return _render_pins(template, modules | _filter_versions(template_versions, RAISED_LIBRARIES), [], modules)


def _filter_versions(versions: Mapping[str, str], prefixes: tuple[str, ...]) -> dict[str, str]:
    return {path: version for path, version in versions.items() if path.startswith(prefixes)}


def _render_pins(template: str, versions: Mapping[str, str], replacements: list[str], packages: Iterable[str]) -> str:
    """Return a .mod file with the template's comment, module path and Go version."""
    blocks = {
        "require": [f"{path} {version}" for path, version in versions.items()],
        "replace": replacements,
        "tool": sorted(packages),
    }
    header = template.partition("\nrequire")[0]
    return header + "".join(
        f"\n{keyword} (\n" + "".join(f"\t{line}\n" for line in lines) + ")\n"
        for keyword, lines in blocks.items()
        if lines
    )
