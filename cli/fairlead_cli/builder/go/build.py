"""Compiles Go programs from pinned modules, all missing programs of a module together."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from fairlead_cli.builder import host_tools
from fairlead_cli.builder.cache import BuildCache, build_changed_sources_error, compute_key, compute_tree_digest
from fairlead_cli.builder.go import overrides, patch_pins
from fairlead_cli.builder.go.memory import plan_local_memory
from fairlead_cli.builder.go.release_pins import DEFAULT_PINS, RunGo
from fairlead_cli.builder.go.toolchain import GoToolchain, build_go_environment
from fairlead_cli.builder.kubernetes_releases import KUBERNETES
from fairlead_cli.builder.locks import lock_entry
from fairlead_cli.builder.program_versions import VERSION_PLACEHOLDER
from fairlead_cli.builder.recipe import GoModule
from fairlead_cli.builder.retries import retry_transfer
from fairlead_cli.builder.variant import detect_architecture
from fairlead_cli.images.process import run_tool
from fairlead_cli.images.progress import StepReporter

LIST_TIMEOUT_SECONDS = 900.0  # downloads the modules too
BUILD_TIMEOUT_SECONDS = 1800.0  # for one package, or for linking
ADVICE = "If this is a network error, check that the Go module proxy is reachable and try again."
CHECKSUM_DATABASE = "sum.golang.org"
LOCAL_SOURCES_GLOB = "*.go"  # for a module that has its own main package
PACKAGE_LINE = re.compile(r"[\w.-]+(/[\w.~!-]+)*")
SHARED_FLAGS = ("-mod=readonly", "-trimpath", "-buildvcs=false", "-gcflags=all=-dwarf=false")
"""All modules use the same flags so that they share Go's build cache. The linker would strip DWARF data anyway."""
GC_PERCENT = "600"
"""Collect garbage less often, because the compiler exits before most of it matters."""
STALE_TEMPLATE = '{{if and .Stale (ne .Name "main")}}{{.ImportPath}}{{end}}'
BATCH_PACKAGES = 700
"""Until it exits, `go build` keeps a second copy of every package that it compiled: 3 GB for all of Kubernetes."""
UNSHARED_PREFIX = "k8s.io/kubernetes/"
"""These packages are half of Go's build cache, and no other module uses them."""
COMMON_PACKAGES = ("net/http", "encoding/json", "html/template", "log/slog", "regexp")
MAJOR_VERSION = re.compile(r"v\d+")


def compute_module_key(module: GoModule, module_dir: Path, architecture: str) -> str:
    """Return the cache key of the programs that a module builds for an architecture."""
    pins = module_dir / module.pins
    settings = (module_dir / "module.toml").read_bytes().replace(VERSION_PLACEHOLDER.encode(), module.version.encode())
    sources = [path.read_bytes() for path in sorted(module_dir.glob(LOCAL_SOURCES_GLOB))]
    files = [pins.read_bytes(), pins.with_suffix(".sum").read_bytes(), settings, *sources]
    replacements = [compute_tree_digest(module_dir / overrides.REPLACEMENTS_DIRECTORY)] if module.trimmed else []
    release = [module.unpinned_release] if module.unpinned_release else []
    return compute_key(*files, *replacements, *release, *SHARED_FLAGS, module.go, architecture)


def build_binaries(
    name: str,
    module: GoModule,
    module_dir: Path,
    programs: Iterable[str],
    toolchain: GoToolchain,
    cache: BuildCache,
    step: StepReporter,
) -> dict[str, Path]:
    """Return the paths of the programs by name, compiling those that are not cached.

    Raises ImageError if that fails.
    """
    key = compute_module_key(module, module_dir, toolchain.architecture)
    paths = {program: cache.get_binary_path(name, key, program) for program in programs}
    missing = {program: module.binaries[program] for program in paths if not paths[program].exists()}
    if missing:
        if module.cgo and toolchain.architecture == detect_architecture():  # cross-builds are checked earlier
            host_tools.require_program("gcc", f"compile the C code in {name}", step)
            for library in module.libraries:
                host_tools.require_package(library, f"link {name}", step)
        with (
            cache.create_scratch_dir() as scratch,
            prepare_sources(module, module_dir, toolchain, cache, step) as source_dir,
        ):
            _compile_packages(module, source_dir, missing, toolchain, cache, scratch, step)
            if compute_module_key(module, module_dir, toolchain.architecture) != key:
                raise build_changed_sources_error(name)
            _move_to_cache(missing, scratch, paths, cache)
    return paths


@contextmanager
def prepare_sources(
    module: GoModule, module_dir: Path, toolchain: GoToolchain, cache: BuildCache, step: StepReporter
) -> Iterator[Path]:
    """Yield the directory to run `go` in: the module's own, or a temporary copy with other pins or dependencies."""
    if module.unpinned_release:
        with cache.create_scratch_dir() as scratch:
            program = module_dir.name
            step.update(f"verifying the modules of {program} {module.unpinned_release}")
            run_go = create_verifying_go(f"{program} {module.unpinned_release}", toolchain, step)
            stage = patch_pins.stage_kubernetes_patch if program == KUBERNETES else patch_pins.stage_program_patch
            yield stage(module, module_dir, run_go, scratch)
        return
    if not module.trimmed:
        yield module_dir
        return
    with cache.create_scratch_dir() as scratch:
        overrides.stage_trimmed_module(
            module,
            module_dir,
            lambda package: fetch_module_source(package, module_dir, toolchain, step),
            scratch / module_dir.name,
        )
        yield scratch / module_dir.name


def build_checksum_environment() -> dict[str, str]:
    """Return the environment variables that enable Go's checksum database, even if the user has disabled it."""
    configured = os.environ.get("GOSUMDB", "")
    # An empty GONOSUMDB would default to GOPRIVATE.
    return {"GOSUMDB": CHECKSUM_DATABASE if configured in ("", "off") else configured, "GONOSUMDB": "none"}


def create_verifying_go(subject: str, toolchain: GoToolchain, step: StepReporter) -> RunGo:
    """Return a function that runs `go` to pin a patch. `subject` names the patch, such as "runc v1.5.4".

    Fairlead has no checksums for the patch, so Go's checksum database verifies its modules.
    """
    environment = build_go_environment() | build_checksum_environment()
    database = environment["GOSUMDB"]
    advice = (
        f"Check that {subject} exists, and that the Go module proxy and {database} are reachable. If "
        f"{subject} requires a newer Go than {toolchain.version}, upgrade Fairlead. "
        "Except for Traefik and restic, `--from upstream` also works."
    )

    def run_go(directory: Path, arguments: Sequence[str]) -> str:
        run_once = partial(
            run_tool,
            [toolchain.program, *arguments],
            timeout=LIST_TIMEOUT_SECONDS,
            advice=advice,
            cwd=directory,
            env=environment,
            on_line=lambda _: step.tick(),
            on_tick=step.tick,
        )
        return retry_transfer(run_once, step)

    return run_go


def build_environment(module: GoModule) -> dict[str, str]:
    """Return the environment variables to add when running `go` for a module."""
    memory = plan_local_memory()
    environment = build_go_environment() | {"GOGC": GC_PERCENT, "GOMEMLIMIT": f"{memory.limit_mib}MiB"}
    if memory.collects_only_at_limit:
        environment["GOGC"] = "off"
    environment["CGO_ENABLED"] = "1" if module.cgo else "0"
    environment["GOFLAGS"] += f" -p={memory.processes}"
    if module.pins != DEFAULT_PINS:
        environment["GOFLAGS"] += f" -modfile={module.pins}"
    return environment


def _build_target_environment(module: GoModule, architecture: str) -> dict[str, str]:
    """Return the environment variables to add when compiling a module for an architecture."""
    environment = build_environment(module) | {"GOARCH": architecture}
    if module.cgo and architecture != detect_architecture():
        environment |= host_tools.build_cross_environment(architecture)
    return environment


def build_go_command(module: GoModule, packages: Iterable[str], toolchain: GoToolchain, out: Path) -> list[str]:
    """Build the `go build` command. It omits paths and VCS stamps, so that every checkout produces the same bytes."""
    arguments = [toolchain.program, "build", "-v", *SHARED_FLAGS]
    return [*arguments, *module.flags, "-ldflags", " ".join(module.ldflags), "-o", f"{out}/", *packages]


def get_output_name(package: str) -> str:
    """Return the file name that Go gives a package's program: the last path element that is not a major version."""
    last, *parents = reversed(package.split("/"))
    return parents[0] if MAJOR_VERSION.fullmatch(last) and parents else last


def is_package_line(line: str) -> bool:
    """Return whether a line of `go build -v` names a compiled package."""
    return bool(PACKAGE_LINE.fullmatch(line))


def fetch_module_source(package: str, module_dir: Path, toolchain: GoToolchain, step: StepReporter) -> Path:
    """Download a dependency that the go.mod in `module_dir` pins, if needed, and return its source directory."""
    step.update(f"downloading {package}")
    go = toolchain.program
    for arguments in ([go, "mod", "download", package], [go, "list", "-m", "-f", "{{.Dir}}", package]):
        run_go = partial(
            run_tool,
            arguments,
            timeout=LIST_TIMEOUT_SECONDS,
            advice=ADVICE,
            cwd=module_dir,
            env=build_go_environment(),
            on_tick=step.tick,
        )
        output = retry_transfer(run_go, step)
    return Path(output.splitlines()[-1])


def _compile_packages(
    module: GoModule,
    module_dir: Path,
    missing: Mapping[str, str],
    toolchain: GoToolchain,
    cache: BuildCache,
    out: Path,
    step: StepReporter,
) -> None:
    """Compile the missing programs into `out`, reporting each compiled package."""
    step.update("downloading modules")
    stale = _list_stale_packages(module, module_dir, missing.values(), toolchain, step)
    total = len(stale) + len(missing)
    step.update("compiling", done=0, total=total)
    done = 0

    def report_line(line: str) -> None:
        nonlocal done
        if is_package_line(line):
            done = min(done + 1, total)
            step.update(f"{done} of {total} packages", done=done, total=total)

    environment = _build_target_environment(module, toolchain.architecture)
    environment["GOTMPDIR"] = str(out)  # /tmp is often a small file system in memory
    environment["GOMAXPROCS"] = str(plan_local_memory().threads)  # set only now, because it also limits downloads
    run_go = partial(
        run_tool,
        timeout=BUILD_TIMEOUT_SECONDS,
        advice=ADVICE,
        cwd=module_dir,
        env=environment,
        on_line=report_line,
        on_tick=step.tick,
    )
    # Go shares only finished packages, so modules that start together would each compile the standard library.
    with lock_entry(cache, f"{toolchain.version}-{toolchain.architecture}-std", step.tick):
        run_go([toolchain.program, "build", "-v", *SHARED_FLAGS, *COMMON_PACKAGES])
    for end in range(BATCH_PACKAGES, len(stale), BATCH_PACKAGES):
        run_go([toolchain.program, "build", "-v", *SHARED_FLAGS, *module.flags, *stale[end - BATCH_PACKAGES : end]])
    run_go(build_go_command(module, missing.values(), toolchain, out))
    unshared = [package for package in stale if package.startswith(UNSHARED_PREFIX)]
    if unshared and not os.environ.get("GOCACHE"):  # the user's own cache stays complete
        command = [toolchain.program, "list", *SHARED_FLAGS, *module.flags, "-export", "-f", "{{.Export}}", *unshared]
        _delete_compiled_packages(run_go(command).splitlines())


def _delete_compiled_packages(paths: Iterable[str]) -> None:
    """Delete files from Go's build cache. Go compiles a missing package again when it needs the package."""
    go_cache = build_go_environment()["GOCACHE"]
    for path in map(Path, paths):
        if path.is_relative_to(go_cache):
            path.unlink(missing_ok=True)


def _list_stale_packages(
    module: GoModule, module_dir: Path, packages: Iterable[str], toolchain: GoToolchain, step: StepReporter
) -> list[str]:
    """Return the libraries that a build needs and that are not in Go's build cache, each after its dependencies."""
    run_go = partial(
        run_tool,
        [toolchain.program, "list", *SHARED_FLAGS, *module.flags, "-deps", "-f", STALE_TEMPLATE, *packages],
        timeout=LIST_TIMEOUT_SECONDS,
        advice=ADVICE,
        cwd=module_dir,
        env=_build_target_environment(module, toolchain.architecture),
        on_line=lambda line: step.update(line.removeprefix("go: ")) if line.startswith("go: ") else None,
        on_tick=step.tick,
    )
    return list(filter(is_package_line, retry_transfer(run_go, step).splitlines()))


def _move_to_cache(missing: Mapping[str, str], scratch: Path, paths: Mapping[str, Path], cache: BuildCache) -> None:
    """Move newly compiled programs from `scratch` to their paths in the cache."""
    for program, package in missing.items():
        with cache.write_atomically(paths[program]) as temporary:
            shutil.move(scratch / get_output_name(package), temporary)
            temporary.chmod(0o755)
