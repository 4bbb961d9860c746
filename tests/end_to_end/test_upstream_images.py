"""A cluster from upstream's images and released binaries, served by a local stand-in for upstream."""

from __future__ import annotations

import json
import os

import pytest

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab.names import Lab
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.images.compiled_programs import list_compiled_lab_programs
from fairlead_testing.images.upstream_release import serve_release
from fairlead_testing.lab.labs import run_lab
from fairlead_wire.images.labels import NEEDS_GLIBC_LABEL


@pytest.fixture(scope="module")
def cache(tmp_path_factory):
    """An empty build cache, except for the Go toolchain and Go's caches."""
    directory = tmp_path_factory.mktemp("cache")
    for name in ("toolchain", "go-build", "go-modules"):
        if (shared := ImageBuilder().cache.root / name).is_dir():
            (directory / name).symlink_to(shared)
    return directory


@pytest.fixture(scope="module")
def lab(tmp_path_factory, cache):
    """A one-node lab with all add-ons, created by a copy of this checkout that pins the stand-in's digests."""
    directory = tmp_path_factory.mktemp("upstream")
    with serve_release(directory) as (upstream, clone), pytest.MonkeyPatch.context() as patch:
        packages = os.pathsep.join(str(clone / name) for name in ("proto", "controller", "agent", "cli"))
        for name, value in {**upstream.environment, "FAIRLEAD_CACHE": str(cache), "PYTHONPATH": packages}.items():
            patch.setenv(name, value)
        with run_lab(Lab("upstream", 1)) as cluster:
            yield cluster


def test_cluster_with_all_addons_runs_the_test_pod(lab):
    lab.wait_for_health()
    lab.kubectl("apply", "-f", str(ROOT / "nginx-test-pod.yaml"))
    lab.kubectl("wait", "--for=condition=Ready", "-f", str(ROOT / "nginx-test-pod.yaml"), "--timeout=120s")
    lab.kubectl("wait", "--for=condition=Available", "deployment", "--all", "-A", "--timeout=120s")


def test_only_programs_without_an_upstream_release_were_compiled(lab, cache):
    assert {path.name for path in cache.glob("go/*/*")} == list_compiled_lab_programs()


def test_components_run_upstream_artifacts(lab):
    def inspect(component, template):
        return json.loads(
            lab.shell(lab.node, f"docker inspect --format '{{{{json {template}}}}}' fairlead-{component}")
        )

    assert inspect("kubelet", ".Config.Labels")[NEEDS_GLIBC_LABEL] == "true"
    image = inspect("kube-apiserver", ".Image")
    assert "/go-runner" in lab.shell(lab.node, f"docker image inspect --format '{{{{.Config.Entrypoint}}}}' {image}")


def test_stand_ins_have_no_tools_that_only_source_builds_have(lab):
    for component in ("kube-proxy", "flannel"):
        script = "for name in nft conntrack socat bash; do command -v $name || true; done"
        [program] = lab.shell(lab.node, f"docker exec fairlead-{component} sh -c '{script}'").split()
        assert program.endswith("/nft")


def test_bundle_records_the_origin_of_each_image(lab, tmp_path):
    created = lab.run(
        "bundle",
        "create",
        "--kubernetes",
        ImageBuilder().recipes.release,
        "--out",
        str(tmp_path / "bundle.tar"),
        "--output",
        "json",
    )
    origins = {image["name"]: image["origin"] for image in json.loads(created)["images"]}
    assert [origins[name] for name in ("kube-proxy", "kubelet", "api-proxy")] == ["pulled", "downloaded", "built"]
    assert origins["containerd"] == "downloaded"
    lab.run("bundle", "verify", str(tmp_path / "bundle.tar"))
