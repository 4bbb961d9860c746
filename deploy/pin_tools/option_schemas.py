"""Generates the option schemas of a release by querying the programs in its images.

A schema lists a component's flags, configuration fields and feature gates. The controller validates specs against it
before any node has the images, so the controller package ships one generated file per minor version:

    PYTHONPATH=deploy python -m pin_tools.option_schemas v1.37.2 \
        > controller/fairlead_controller/spec/schemas/v1.37.2.json
"""

from __future__ import annotations

import json
import re
import sys
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.go import build
from fairlead_cli.builder.go.toolchain import GoToolchain
from fairlead_cli.builder.kubernetes_releases import KUBERNETES
from fairlead_cli.builder.locks import use_cache
from fairlead_cli.builder.recipe_catalog import RecipeCatalog
from fairlead_cli.images import archive
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.process import run_tool
from fairlead_cli.images.progress import StepReporter, ignore_progress

FLAG_TYPES = {
    "": "bool",
    **{name: name for name in ("int", "int32", "int64", "uint", "uint16", "uint32", "uint64", "duration")},
    "Level": "int32",
    **dict.fromkeys(("float", "float32", "float64"), "float"),
    **dict.fromkeys(("string", "strings", "stringArray", "stringSlice"), "text"),
}
"""Maps a value type in `--help` to its type in the option schemas.

Any other type has its own syntax and becomes "any".
"""
FLAG_LINE = re.compile(r" +(?:-\w, )?--?([A-Za-z][\w.-]*)(?:\[=\S*\])?(?: ('.*'|\S+?)(?:\[=\S*\])?)?(?: {2,}.*|\s*)")
"""Matches three layouts: pflag's with the usage on the same line, that of Go's `flag`, and etcd's with the default."""
GATE_LINE = re.compile(r"\s+(\w+)=true\|false \(.*")
LOGGED_FLAG = re.compile(r'\] FLAG: --([\w.-]+)="')

QUERY_TIMEOUT_SECONDS = 60.0  # it takes 0.1 seconds on an idle machine
COMPILE_TIMEOUT_SECONDS = 3600.0
MAX_PARALLEL_PROBES = 4
ADVICE = (
    "The build runs each component's binary to list its flags. Check the output above to see why the binary failed."
)
GO_MODULE, PRINTER = KUBERNETES, "vocabulary"


@dataclass(frozen=True)
class ComponentProgram:
    """The path of a component's program in its image, and how to discover its flags.

    `upstream` marks Kubernetes' own components, which have feature gates and accept `_` for `-` in flags.
    `failing_flag` makes the program log all flags and exit, for programs whose `--help` hides deprecated flags.
    `probe_types` is set if `--help` does not show the flags' types, so that sample values must be tried.
    """

    path: str
    upstream: bool = False
    failing_flag: str = ""
    probe_types: bool = False


PROGRAMS: Mapping[str, ComponentProgram] = {
    "etcd": ComponentProgram("usr/local/bin/etcd", probe_types=True),
    "kube-apiserver": ComponentProgram(
        "usr/local/bin/kube-apiserver", True, failing_flag="--service-cluster-ip-range=none"
    ),
    "kube-controller-manager": ComponentProgram(
        "usr/local/bin/kube-controller-manager", True, failing_flag="--controllers=none"
    ),
    "kube-scheduler": ComponentProgram("usr/local/bin/kube-scheduler", True),
    "kubelet": ComponentProgram("usr/local/bin/kubelet", True),
    "kube-proxy": ComponentProgram("usr/local/bin/kube-proxy", True),
    "cri-dockerd": ComponentProgram("usr/local/bin/cri-dockerd"),
    "flannel": ComponentProgram("opt/bin/flanneld"),
}
"""The programs by component name, which is also the recipe name."""

TYPE_PROBES = (
    ("text", "x"),
    ("duration", "1s"),
    ("bool", "true"),
    ("float", "1.5"),
    ("int", "-1"),
    ("uint", str(2**32)),
    ("uint32", "2"),
)
"""Flag types in the order to try them, each with a value that no later type accepts."""


def generate_kubernetes_release_schemas(builder: ImageBuilder, release: str) -> dict[str, Any]:
    """Return the option schema of each component of a release, building the components if needed."""
    components = map_recipes_to_components(builder.recipes, release)
    images = {components[name]: (image.images[0], image.archive) for name, image in builder.build(components).items()}
    step = StepReporter("option schemas", ignore_progress, time.monotonic)
    configuration = query_fields_and_gates(builder.recipes, release, builder.ensure_toolchain(release), step)
    with use_cache(builder.cache), builder.cache.create_scratch_dir() as scratch:
        return generate_schemas(images, configuration, scratch, step)


def format_schemas(schemas: Mapping[str, Any]) -> str:
    """Return the content of a schema file."""
    return json.dumps(schemas, indent=1, sort_keys=True) + "\n"


def map_recipes_to_components(recipes: RecipeCatalog, release: str) -> Mapping[str, str]:
    """Return the name of each component that has an option schema, keyed by its recipe name for the release."""
    return {recipes.resolve_for_release(component, release): component for component in PROGRAMS}


def query_fields_and_gates(
    recipes: RecipeCatalog, release: str, toolchain: GoToolchain, step: StepReporter
) -> Mapping[str, Any]:
    """Return the configuration fields and feature gates of a release, from a Go program that uses Kubernetes' own
    types.
    """
    step.update("reading Kubernetes configuration fields")
    module = recipes.resolve_for_release(GO_MODULE, release)
    command = [toolchain.program, "run", *build.SHARED_FLAGS, f"./{PRINTER}"]
    output = run_tool(
        command,
        timeout=COMPILE_TIMEOUT_SECONDS,
        advice=build.ADVICE,
        cwd=recipes.get_module_dir(module),
        env=build.build_environment(recipes.modules[module]),
        on_tick=step.tick,
    )
    configuration: Mapping[str, Any] = json.loads(output.splitlines()[-1])
    return configuration


def generate_schemas(
    images: Mapping[str, tuple[str, Path]], configuration: Mapping[str, Any], scratch: Path, step: StepReporter
) -> dict[str, Any]:
    """Return the option schema of each component. `images` maps a component to its image's name and archive."""
    schemas = {}
    for component, component_program in PROGRAMS.items():
        step.update(f"reading {component} flags")
        image, path = images[component]
        program = _extract_program(path, component_program.path, scratch)
        help_output = run_tool([str(program), "--help"], timeout=QUERY_TIMEOUT_SECONDS, advice=ADVICE)
        schemas[component] = {
            "image": image,
            "flags": discover_flags(program, component_program, help_output),
            "underscores": component_program.upstream,
            "fields": configuration["fields"].get(component, {}),
            "gates": configuration["gates"]
            if component_program.upstream
            else dict.fromkeys(parse_feature_gates(help_output)),
        }
        program.unlink()
    return schemas


def discover_flags(program: Path, component_program: ComponentProgram, help_output: str) -> dict[str, str]:
    """Return the type of every flag that a program accepts, by flag name.

    Raises ImageError if no flags are found, because an empty schema would reject every flag.
    """
    flags = parse_flags(help_output)
    logged = (
        _collect_logged_flags(program, component_program.failing_flag) if component_program.failing_flag else set(flags)
    )
    if not flags or not logged:
        raise ImageError(
            f"Cannot determine the flags of {program.name} from its output.",
            f"Update {__name__} for the output format of this version.",
        )
    if component_program.failing_flag:
        return dict.fromkeys(logged, "any") | flags
    if component_program.probe_types:
        with ThreadPoolExecutor(MAX_PARALLEL_PROBES) as pool:
            return dict(zip(flags, pool.map(partial(_probe_flag_type, program), flags), strict=True))
    return flags


def _extract_program(image: Path, path: str, scratch: Path) -> Path:
    """Extract an executable from an image archive. Raises ImageError if the image has no file at that path."""
    [contents] = archive.read_images_in_place(image) or archive.unpack_images(image, scratch)
    target = scratch / path.rpartition("/")[2]
    if not archive.extract_file(contents, path, target):
        raise ImageError(
            f"Image archive {image} does not contain /{path}.", "Delete the archive from the build cache and try again."
        )
    target.chmod(0o755)
    return target


def _probe_flag_type(program: Path, flag: str) -> str:
    """Determine a flag's type from the first sample value that the program accepts."""
    return next((kind for kind, value in TYPE_PROBES if _accepts_flag(program, f"--{flag}={value}")), "any")


def _accepts_flag(program: Path, flag: str) -> bool:
    """Return whether a component's program accepts a command-line flag, by running it with the flag and `--version`."""
    try:
        run_tool([str(program), flag, "--version"], timeout=QUERY_TIMEOUT_SECONDS, advice="")
    except ImageError:
        return False
    return True


def _collect_logged_flags(program: Path, failing_flag: str) -> set[str]:
    """Run the program with a flag that makes it fail, and return the flag names that it logs first."""
    lines: list[str] = []
    with suppress(ImageError):  # the failure is intended
        run_tool([str(program), "--v=1", failing_flag], timeout=QUERY_TIMEOUT_SECONDS, advice="", on_line=lines.append)
    return parse_logged_flags("\n".join(lines))


if __name__ == "__main__":
    sys.stdout.write(format_schemas(generate_kubernetes_release_schemas(ImageBuilder(), sys.argv[1])))


def parse_flags(text: str) -> dict[str, str]:
    """Return the type of each flag in a `--help` text, by flag name."""
    return {
        match[1]: FLAG_TYPES.get(match[2] or "", "any")
        for line in text.splitlines()
        if (match := FLAG_LINE.fullmatch(line))
    }


def parse_feature_gates(text: str) -> list[str]:
    """Return the feature gates in a `--help` text. Locked gates are not listed there."""
    return [match[1] for line in text.splitlines() if (match := GATE_LINE.fullmatch(line))]


def parse_logged_flags(text: str) -> set[str]:
    """Return the flag names that a Kubernetes component logs at startup, including those that `--help` hides."""
    return set(LOGGED_FLAG.findall(text))
