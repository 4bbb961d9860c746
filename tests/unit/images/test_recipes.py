"""The recipes under deploy/images/ load and cover every image that Fairlead runs. Errors in a recipe are reported."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from fairlead_cli.builder.recipe_catalog import RecipeCatalog
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.system.shipped_files import RECIPES, ROOT
from fairlead_controller.plan.catalog import REGISTRY_IMAGE, RESTIC_IMAGE
from fairlead_wire.errors import Invalid
from fairlead_wire.images.references import normalize_reference, to_familiar_name
from fairlead_wire.images.versions import PROGRAMS

REQUIRED_IMAGES = [
    f"registry.k8s.io/etcd:{PROGRAMS['etcd'].version}-0",
    "registry.k8s.io/kube-apiserver:v1.37.2",
    "registry.k8s.io/kube-controller-manager:v1.37.2",
    "registry.k8s.io/kube-scheduler:v1.37.2",
    "registry.k8s.io/kube-proxy:v1.37.2",
    f"registry.k8s.io/coredns/coredns:v{PROGRAMS['coredns'].version}",
    "registry.k8s.io/pause:3.10.2",
    f"ghcr.io/flannel-io/flannel:v{PROGRAMS['flannel'].version}",
    "fairlead/kubelet:v1.37.2",
    "fairlead/cri-dockerd:0.4.0-2",
    "fairlead/api-proxy:3.0",
    "fairlead/keepalived:2.3",
    "fairlead/lab-node:2",
    "fairlead/registry:3.1.2",
    "docker.io/library/nginx:latest",
]

STATIC_RECIPE = 'images = ["a/b:1"]\nkind = "static"\nentrypoint = ["/b"]\n'


@pytest.fixture(scope="module")
def shipped() -> RecipeCatalog:
    return load_recipes(ROOT)


def write_recipes(directory: Path, **files: str) -> Path:
    """Write a checkout with the given recipes, keyed by name, and return its root."""
    for name, text in files.items():
        path = directory / RECIPES / name / "recipe.toml"
        path.parent.mkdir(parents=True)
        path.write_text(text, encoding="utf-8")
    return directory


@pytest.mark.parametrize("image", REQUIRED_IMAGES)
def test_every_image_that_a_cluster_or_the_lab_runs_has_a_recipe(shipped: RecipeCatalog, image: str) -> None:
    assert image in shipped.recipes[shipped.resolve_name(image)].images


def test_an_image_is_found_by_the_short_name_that_docker_shows(shipped: RecipeCatalog) -> None:
    assert shipped.resolve_name("nginx:latest") == "nginx"
    assert shipped.resolve_name("docker.io/fairlead/registry:3.1.2") == "registry"


def test_images_outside_the_releases_match_their_recipes(shipped: RecipeCatalog) -> None:
    assert normalize_reference(shipped.recipes["registry"].images[0]) == REGISTRY_IMAGE
    assert normalize_reference(shipped.recipes["restic"].images[0]) == RESTIC_IMAGE


def test_unknown_image_error_lists_valid_names(shipped: RecipeCatalog) -> None:
    with pytest.raises(Invalid, match=r"`ngimx`.*kube-proxy.*nginx"):
        shipped.resolve_name("ngimx")


def test_each_dockerfile_uses_base_named_in_recipe(shipped: RecipeCatalog) -> None:
    for name, entry in shipped.recipes.items():
        if entry.kind == "dockerfile":
            text = (shipped.get_recipe_dir(name) / "Dockerfile").read_text(encoding="utf-8")
            from_line = next(line for line in text.splitlines() if line.startswith("FROM "))
            base = shipped.recipes[entry.base].images[0]
            assert from_line == f"FROM {to_familiar_name(base)}", name


def test_kubectl_comes_from_the_kubernetes_module(shipped: RecipeCatalog) -> None:
    assert shipped.find_module_for_binary("kubectl") == "kubernetes"


def test_every_go_program_is_a_tool_of_its_pinned_module(shipped: RecipeCatalog) -> None:
    for name, module in shipped.modules.items():
        directory = shipped.get_module_dir(name)
        pins = directory / module.pins
        pinned = pins.read_text(encoding="utf-8")
        assert pins.with_suffix(".sum").stat().st_size > 0
        for package in module.binaries.values():
            assert package in pinned


def test_each_release_has_own_modules_and_version(shipped: RecipeCatalog) -> None:
    for release in shipped.releases:
        name = shipped.resolve_for_release("kubernetes", release)
        module, directory = shipped.modules[name], shipped.get_module_dir(name)
        assert f"k8s.io/kubernetes {release}" in (directory / module.pins).read_text(encoding="utf-8")
        assert f"-X k8s.io/component-base/version.gitVersion={release}" in module.ldflags
        kubelet = shipped.recipes[shipped.resolve_name(f"fairlead/kubelet:{release}")]
        assert [binary.module for binary in kubelet.binaries] == [name]
        assert kubelet.on_demand == (release != shipped.release)


def test_all_recipe_errors_are_reported_together(tmp_path: Path) -> None:
    checkout = write_recipes(
        tmp_path,
        untagged='images = ["a/b"]\nkind = "static"\nentrypoint = ["/b"]\n',
        unknown=STATIC_RECIPE + "colour = 1\n",
        broken="images = [",
        homeless='images = ["a/c:1"]\nkind = "dockerfile"\nbase = "nowhere"\n',
        foreign=STATIC_RECIPE + '[[binaries]]\nmodule = "none"\nname = "b"\npath = "/b"\n',
        fileless=STATIC_RECIPE + '[files]\n"/etc/b" = "absent"\n',
    )
    with pytest.raises(Invalid) as caught:
        load_recipes(checkout)
    problems = "\n".join(map(str, caught.value.problems))
    for part in ("untagged", "have a tag", "colour", "broken/", "`nowhere`", "named `b`", "`absent`"):
        assert part in problems


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ('images = ["a:1"]\nkind = "static"\n', "entrypoint"),
        ('images = ["a:1"]\nkind = "dockerfile"\n', "base"),
        ('images = ["a:1"]\nkind = "debian"\n', "suite"),
        ('images = []\nkind = "debian"\nsuite = "x"\n', "at least 1 item"),
        (STATIC_RECIPE + '[[binaries]]\nmodule = "m"\nname = "b"\n', "path"),
        (STATIC_RECIPE + '[links]\n"relative" = "/b"\n', "absolute path"),
    ],
)
def test_a_recipe_that_lacks_what_its_kind_needs_is_refused(tmp_path: Path, text: str, complaint: str) -> None:
    with pytest.raises(Invalid) as caught:
        load_recipes(write_recipes(tmp_path, one=text))
    assert complaint in str(caught.value.problems)


def test_missing_recipes_error_suggests_reinstall(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match="Reinstall"):
        load_recipes(tmp_path)


def test_coredns_build_has_every_plugin_that_corefiles_use(shipped: RecipeCatalog) -> None:
    corefiles = "".join(
        path.read_text(encoding="utf-8") for path in (ROOT / "tests/unit/plan/golden").rglob("Corefile")
    )
    used_plugins = set(re.findall(r"^    (\w+)", corefiles.replace("prometheus", "metrics"), re.MULTILINE))
    main = (shipped.get_module_dir("coredns") / "main.go").read_text(encoding="utf-8")
    assert {"kubernetes"} <= used_plugins <= set(re.findall(r'plugin/(\w+)"', main))


def test_a_recipe_cannot_pull_an_own_image(tmp_path: Path) -> None:
    with pytest.raises(Invalid) as caught:
        load_recipes(
            write_recipes(tmp_path, one=STATIC_RECIPE.replace("a/b:1", "docker.io/fairlead/b:1") + "upstream = true\n")
        )
    assert "upstream" in str(caught.value.problems)
