"""Kubernetes clients are compiled with the library versions of Kubernetes, because a second client-go adds minutes to
the build.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from fairlead_cli.builder.go import pins as go_pins
from fairlead_cli.builder.go import toolchain
from fairlead_cli.builder.kubernetes_releases import KUBERNETES, strip_release_suffix
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.system.shipped_files import ROOT

CATALOG = load_recipes(ROOT)
DEFAULT_MODULES = sorted(
    {name for recipe in CATALOG.recipes.values() if not recipe.on_demand for name in recipe.modules}
)
CLIENTS = [
    name
    for name in DEFAULT_MODULES
    if name != KUBERNETES
    and go_pins.get_shared_versions(CATALOG, name)
    and "k8s.io/client-go" in go_pins.read_requirements(CATALOG.get_module_dir(name))
]
MIN_VERSIONS = {
    "github.com/moby/spdystream": "v0.5.1",  # CVE-2026-35469
    "github.com/traefik/traefik/v3": "v3.7.20",
    "go.etcd.io/etcd/client/pkg/v3": "v3.7.1",  # GO-2026-6107
    "golang.org/x/crypto": "v0.56.0",  # CVE-2026-56855
    "golang.org/x/net": "v0.61.0",
    "google.golang.org/grpc": "v1.83.2",  # CVE-2026-84304 and CVE-2026-84445
}
"""The oldest versions with known security fixes. `make vulncheck` looks for newer advisories."""
BACKPORTS = {"go.etcd.io/etcd/client/pkg/v3": "v3.6.18"}
"""The versions of an older release branch that are accepted instead."""
NODE_MODULES = sorted(
    {*DEFAULT_MODULES, *(name for name in CATALOG.modules if strip_release_suffix(name) in DEFAULT_MODULES)}
)


def parse_version(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)[:3]))


def test_kubernetes_client_modules_are_found() -> None:
    assert {"coredns", "flannel", "metallb", "metrics-server"} <= set(CLIENTS)


@pytest.mark.parametrize("name", CLIENTS)
def test_a_client_has_the_versions_and_flags_of_kubernetes(name: str) -> None:
    drift = go_pins.find_version_drift(CATALOG.get_module_dir(name), go_pins.get_shared_versions(CATALOG, name))
    assert not drift, f"Run `python -m fairlead_cli.builder.go.pins {name}`."
    assert (CATALOG.modules[name].cgo, CATALOG.modules[name].flags) == (False, ())


@pytest.mark.parametrize("name", ["acme-issuer", "etcd", "image-service", "ingress-gate", "registry", "restic"])
def test_other_programs_share_the_libraries_of_kubernetes(name: str) -> None:
    assert go_pins.get_shared_versions(CATALOG, name)
    test_a_client_has_the_versions_and_flags_of_kubernetes(name)


@pytest.mark.parametrize("name", ["acme-issuer", "image-service", "network-policies", "registry", "restic"])
def test_programs_that_every_installation_compiles_have_no_large_libraries(name: str) -> None:
    # client-go's generated clients require gnostic-models.
    large = {"google.golang.org/grpc", "github.com/google/gnostic-models", "github.com/redis/go-redis/v9"}
    assert large.isdisjoint(go_pins.read_requirements(CATALOG.get_module_dir(name)))


def test_only_required_modules_count_as_drift(tmp_path: Path) -> None:
    pins = "require a v2\n\nrequire (\n\tb v1 // indirect\n\tc v3\n\town v1\n)\n\nexclude (\n\tb v2\n)\n"
    (tmp_path / "go.mod").write_text(pins, encoding="utf-8")
    assert go_pins.find_version_drift(tmp_path, dict.fromkeys("abcd", "v1")) == {"a": "v2", "c": "v3"}


@pytest.mark.parametrize("name", CATALOG.modules)
def test_go_release_of_a_module_is_recent_enough_and_can_be_downloaded(name: str) -> None:
    module = CATALOG.modules[name]
    pins = (CATALOG.get_module_dir(name) / module.pins).read_text(encoding="utf-8")
    [required_version] = re.findall(r"^go (\S+)", pins, re.MULTILINE)
    assert parse_version(module.go) >= max(parse_version(required_version), (1, 26, 12))
    assert {(module.go, architecture) for architecture in toolchain.ARCHITECTURES.values()} <= set(toolchain.CHECKSUMS)


@pytest.mark.parametrize("name", NODE_MODULES)
def test_libraries_have_known_security_fixes(name: str) -> None:
    versions = go_pins.read_requirements(CATALOG.get_module_dir(name), CATALOG.modules[name].pins)
    outdated = {
        path: versions[path]
        for path, minimum in MIN_VERSIONS.items()
        if parse_version(versions.get(path, minimum)) < parse_version(minimum) and versions[path] != BACKPORTS.get(path)
    }
    assert not outdated


@pytest.mark.parametrize(
    ("recipe", "module", "package"),
    [
        ("gateway-api", "traefik", "sigs.k8s.io/gateway-api"),
        ("local-path-provisioner", "local-path-provisioner", "github.com/rancher/local-path-provisioner"),
        ("metallb-controller", "metallb", "go.universe.tf/metallb"),
        ("metallb-speaker", "metallb", "go.universe.tf/metallb"),
        ("metrics-server", "metrics-server", "sigs.k8s.io/metrics-server"),
        ("traefik", "traefik", "github.com/traefik/traefik/v3"),
    ],
)
def test_the_tag_of_an_addon_is_the_version_that_is_pinned(recipe: str, module: str, package: str) -> None:
    tag = CATALOG.recipes[recipe].images[0].rpartition(":")[2]
    assert tag == go_pins.read_requirements(CATALOG.get_module_dir(module))[package]
