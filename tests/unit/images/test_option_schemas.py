"""Extraction of option schemas from component programs, with scripts that imitate the real programs."""

from __future__ import annotations

import io
import json
import tarfile
import time
from pathlib import Path

import pytest
from pin_tools import option_schemas
from pin_tools.option_schemas import parse_feature_gates, parse_flags

from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.images import archive
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_cli.system.shipped_files import ROOT
from fairlead_controller.plan.catalog import RELEASES, find_newest_images, list_patch_versions
from fairlead_controller.plan.desired.components.registry import COMPONENTS
from fairlead_controller.plan.validation.component_options import OptionSchema
from fairlead_controller.spec.option_schemas import load_option_schemas
from fairlead_testing.planner.world import build_converged_world

HELP_LINES = {
    # kube-apiserver, with pflag
    "      --audit-log-maxage int      The maximum number of days to retain old audit log files.": ("int",),
    "      --cors-allowed-origins strings   List of allowed origins for CORS": ("text",),
    "      --profiling                 Enable profiling via web interface (default true)": ("bool",),
    "  -v, --v Level                   number for the log level verbosity": ("int32",),
    "      --event-ttl duration        Amount of time to retain events. (default 1h0m0s)": ("duration",),
    "      --service-node-port-range portRange   A port range (default 30000-32767)": ("any",),
    "      --experimental-logging-sanitization[=true]": ("bool",),
    # flannel, with Go's `flag` package
    "  -iface-regex value": ("any",),
    "  -ip-masq": ("bool",),
    # etcd, whose help text is written by hand
    "  --snapshot-count '10000'": ("any",),
    "  --enable-pprof 'false'": ("any",),
    # Lines that define no flag
    "Usage:": (),
    "    	interface to use (IP or name) for inter-host communication": (),
    "  etcd --version": (),
    '    Enable runtime profiling data via HTTP server. Address is at client URL + "/debug/pprof/"': (),
}
PROGRAM = """#!/bin/sh
case $1 in
--help) echo "  --port int   Where it listens"; echo "  Resize=true|false (BETA - default=true)" ;;
--v=1) echo 'I1222 12:00:00.000000       1 flags.go:64] FLAG: --old-port="0"'; exit 1 ;;
--port=*[!0-9-]*) exit 2 ;;
esac
"""


@pytest.mark.parametrize("line", HELP_LINES)
def test_flags_are_parsed_from_help_text(line: str) -> None:
    assert tuple(parse_flags(line).values()) == HELP_LINES[line]


def test_feature_gates_are_parsed_from_help_text() -> None:
    text = (
        "    Options are:\n    AllAlpha=true|false (ALPHA - default=false)\n    Lease=true|false (BETA - default=true)"
    )
    assert parse_feature_gates(text) == ["AllAlpha", "Lease"]


def write_image_archive(directory: Path, path: str, *programs: str) -> Path:
    """Write the archive of an image that has one layer per program, each with the program at `path`."""
    layers = []
    for program in programs:
        layer = io.BytesIO()
        with tarfile.open(fileobj=layer, mode="w") as tar:
            entry = tarfile.TarInfo(path)
            entry.size = len(program)
            tar.addfile(entry, io.BytesIO(program.encode()))
        layers.append(archive.add_blob(directory, layer.getvalue()))
    out = directory / "image.tar"
    config = json.dumps({"rootfs": {"diff_ids": [f"sha256:{layer.digest}" for layer in layers]}}).encode()
    archive.write_archive(
        [archive.Image(archive.add_blob(directory, config), tuple(layers), ("example.com/tool:1",))], out
    )
    return out


def test_schemas_include_hidden_flags(tmp_path: Path) -> None:
    images = {}
    for component, program in option_schemas.PROGRAMS.items():
        directory = tmp_path / "images" / component
        directory.mkdir(parents=True)
        images[component] = (
            f"{component}:1",
            write_image_archive(directory, program.path, "#!/bin/sh\nexit 1\n", PROGRAM),
        )
    configuration = {"fields": {"kubelet": {"maxPods": "int32"}}, "gates": {"SidecarContainers": True}}
    generated = option_schemas.generate_schemas(
        images, configuration, tmp_path, StepReporter("vocabulary", ignore_progress, time.monotonic)
    )
    schemas = {component: OptionSchema(**table) for component, table in generated.items()}
    gates, help_gates = {"SidecarContainers": True}, {"Resize": None}
    assert schemas["kube-apiserver"] == OptionSchema(
        "kube-apiserver:1", {"old-port": "any", "port": "int"}, True, {}, gates
    )
    assert schemas["kubelet"] == OptionSchema("kubelet:1", {"port": "int"}, True, {"maxPods": "int32"}, gates)
    assert schemas["etcd"] == OptionSchema("etcd:1", {"port": "int"}, gates=help_gates)


def test_program_that_lists_no_hidden_flags_is_an_error(tmp_path: Path) -> None:
    program = tmp_path / "kube-apiserver"
    program.write_text(PROGRAM.replace("FLAG: ", "flag "), encoding="utf-8")
    program.chmod(0o755)
    with pytest.raises(ImageError, match="flags of kube-apiserver"):
        option_schemas.discover_flags(
            program, option_schemas.PROGRAMS["kube-apiserver"], "  --port int   Where it listens"
        )


def test_every_configurable_component_is_queried_in_its_release_image() -> None:
    recipes = load_recipes(ROOT)
    configurable = {
        name for name, kind in COMPONENTS.items() if kind.owned_flags is not None or kind.owned_config is not None
    }
    configurable.discard("containerd")  # it accepts no flags from a spec, and its configuration has no schema
    assert configurable == option_schemas.PROGRAMS.keys()
    release = RELEASES[recipes.release]
    assert {name: recipes.recipes[name].images[0] for name in configurable} == {
        name: release.get_image(name) for name in configurable
    }


@pytest.mark.parametrize("version", RELEASES)
def test_shipped_schemas_cover_every_component_of_every_release(version: str) -> None:
    schemas = load_option_schemas(version)
    assert schemas.keys() == option_schemas.PROGRAMS.keys()
    for component, schema in schemas.items():
        assert schema.flags
        is_listed = schema.image in {RELEASES[patch].get_image(component) for patch in list_patch_versions(version)}
        is_same_series = component in find_newest_images(version, [schema.image])
        assert is_listed or is_same_series, schema.image


@pytest.mark.parametrize("version", ["v1.2.3", "../v1.37.2", ""])
def test_unsupported_version_has_no_schemas(version: str) -> None:
    assert load_option_schemas(version) == {}


@pytest.mark.parametrize("version", RELEASES)
def test_every_version_accepts_the_flags_that_fairlead_sets(version: str) -> None:
    schemas = load_option_schemas(version)
    tasks = build_converged_world(kubernetes=version).assignments["id-lab-1"].tasks
    flags = {
        (task.component, argument.removeprefix("--").partition("=")[0])
        for task in tasks
        if task.component in schemas
        for argument in task.args
        if argument.startswith("--")
    }
    assert {component for component, _ in flags} == schemas.keys()
    assert not {(component, flag) for component, flag in flags if flag not in schemas[component].flags}
