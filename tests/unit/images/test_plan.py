"""The build plan includes base images, and builds nothing that is cached or that upstream provides."""

from __future__ import annotations

import pytest

from fairlead_cli.builder.go.pins import read_requirements
from fairlead_cli.builder.plan import plan_builds
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.builder.variant import BuildVariant
from fairlead_cli.bundle.kubernetes_release import list_kubernetes_release_recipes
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.images.compiled_programs import list_compiled_lab_programs, list_compiled_programs
from fairlead_wire.images.references import get_repository, normalize_reference

RECIPES = load_recipes(ROOT)
LAB_NGINX = "docker.io/library/nginx:latest"
SOURCE, UPSTREAM = BuildVariant(RECIPES, "source", "amd64"), BuildVariant(RECIPES, "upstream", "arm64")


def test_base_images_are_planned_before_dependents() -> None:
    planned = plan_builds(SOURCE, ["kubelet"], set().__contains__)
    assert [(image.name, image.requested) for image in planned] == [
        ("debian", False),
        ("network-base", False),
        ("kubelet", True),
    ]


def test_base_of_a_cached_or_pulled_image_is_not_needed() -> None:
    planned = plan_builds(UPSTREAM, ["kubelet", "kube-proxy"], {"kubelet"}.__contains__)
    assert [(image.name, image.origin) for image in planned] == [("kubelet", "cached"), ("kube-proxy", "pull")]


def test_source_build_uses_nothing_from_upstream() -> None:
    assert not any(map(SOURCE.has_upstream_parts, RECIPES.recipes))


@pytest.mark.parametrize("release", RECIPES.releases)
def test_upstream_build_compiles_only_what_upstream_does_not_release(release: str) -> None:
    assert list_compiled_programs(UPSTREAM, list_kubernetes_release_recipes(release, RECIPES, for_lab=True)) == {
        "acme-issuer",
        "cri-dockerd",
        "image-service",
        "ingress-gate",
        "network-policies",
        "registry",
        "restic",
        "traefik",
    }
    [kubelet] = UPSTREAM.list_downloads(RECIPES.resolve_for_release("kubelet", release))
    assert kubelet.url == f"https://dl.k8s.io/release/{release}/kubernetes-node-linux-arm64.tar.gz"


def test_default_lab_compiles_only_what_upstream_does_not_release() -> None:
    assert list_compiled_lab_programs() == {"cri-dockerd", "ingress-gate", "network-policies", "registry", "traefik"}


def test_downloaded_cni_plugins_have_the_compiled_version() -> None:
    version = read_requirements(RECIPES.get_module_dir("cni"))["github.com/containernetworking/plugins"]
    [download] = UPSTREAM.list_downloads("cni-base")
    assert download.url.endswith(f"/{version}/cni-plugins-linux-arm64-{version}.tgz")


def test_downloaded_runc_has_the_compiled_version() -> None:
    version = read_requirements(RECIPES.get_module_dir("runc"))["github.com/opencontainers/runc"]
    assert any(download.url.endswith(f"/{version}/runc.arm64") for download in UPSTREAM.list_downloads("containerd"))


def test_helm_has_one_version_in_its_tag_its_download_and_its_source_build() -> None:
    version = read_requirements(RECIPES.get_module_dir("helm"))["helm.sh/helm/v4"]
    [download] = UPSTREAM.list_downloads("helm")
    assert (download.url, download.prefix) == (f"https://get.helm.sh/helm-{version}-linux-arm64.tar.gz", "linux-arm64/")
    assert f"-X helm.sh/helm/v4/internal/version.version={version}" in RECIPES.modules["helm"].ldflags
    assert RECIPES.recipes["helm"].images[0].endswith(f":{version.removeprefix('v')}")


def test_traefik_always_has_the_fix_for_truncated_responses() -> None:
    assert not UPSTREAM.has_upstream_parts("traefik")
    assert RECIPES.modules["traefik"].trimmed["traefik"].substitutions


def test_every_pinned_digest_belongs_to_an_upstream_image() -> None:
    references = {normalize_reference(recipe.images[0]) for recipe in RECIPES.recipes.values() if recipe.upstream}
    assert RECIPES.digests
    assert set(map(get_repository, RECIPES.digests)) == set(map(get_repository, references - {LAB_NGINX}))
