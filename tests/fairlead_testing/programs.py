"""Installs the third-party programs that tests run into the build cache.

The suite runner calls `python -m fairlead_testing.programs NAME...` first, so that nothing compiles under a test's
timeout.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from functools import cache
from pathlib import Path

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.cache import BuildCache, compute_key, get_default_cache_root
from fairlead_cli.builder.go import toolchain
from fairlead_cli.images import archive
from fairlead_cli.images.progress import StepReporter, ignore_progress

GO_VERSION = "go1.27.5"
INSTALL_TIMEOUT_SECONDS = 3600
_DEX_COMMIT = "20261021142137-75eb19238e10"
GO_PROGRAMS = {
    "dex": (
        f"github.com/dexidp/dex/api/v2@v2.4.1-0.{_DEX_COMMIT}",
        f"github.com/dexidp/dex/cmd/dex@v0.0.0-{_DEX_COMMIT}",
    ),
    "weed": ("github.com/seaweedfs/seaweedfs/weed@v0.0.0-20261130024957-604d39101239",),
}
"""The modules that must be from the same commit, then the main package. Neither project's tags are module versions."""


def ensure_go_program(name: str) -> Path:
    """Return the path of one of `GO_PROGRAMS`, and compile it from the Go module proxy if it is not cached."""
    *modules, package = GO_PROGRAMS[name]
    build_cache = BuildCache(get_default_cache_root(os.environ, Path.home()))
    path = build_cache.get_directory("programs", compute_key(*modules, package)) / name
    if path.exists():
        return path
    print(f"Compiling {name} for the tests. This takes several minutes the first time.", flush=True)
    step, search_path = StepReporter("go", ignore_progress, time.monotonic), os.environ.get("PATH", "")
    go = toolchain.ensure_toolchain(build_cache, step, search_path, toolchain.DEFAULT_LOCATIONS, GO_VERSION)
    environment = {**os.environ, **toolchain.ENVIRONMENT, "CGO_ENABLED": "0"}
    # `go install` refuses a module that has a `replace` directive, so a temporary module depends on it.
    with build_cache.create_scratch_dir() as scratch, build_cache.write_atomically(path) as temporary:
        for arguments in (
            ("mod", "init", f"fairlead.test/{name}"),
            *(("get", module) for module in modules),
            ("get", "-tool", package),
            ("build", "-trimpath", "-gcflags=all=-N -l -dwarf=false", "-o", str(temporary), package.partition("@")[0]),
        ):
            command = [go.program, *arguments]
            subprocess.run(command, cwd=scratch, env=environment, check=True, timeout=INSTALL_TIMEOUT_SECONDS)
    return path


@cache
def extract_program(recipe: str, path_in_image: str) -> Path:
    """Return the path of a static program from an image, so that a pulled image needs no compiler."""
    builder = ImageBuilder()
    [built] = builder.build([recipe]).values()
    path = builder.cache.get_directory("programs", compute_key(built.image_id)) / Path(path_in_image).name
    if not path.exists():
        with builder.cache.create_scratch_dir() as scratch, builder.cache.write_atomically(path) as temporary:
            [image] = archive.read_images_in_place(built.archive) or archive.unpack_images(built.archive, scratch)
            assert archive.extract_file(image, path_in_image, temporary), f"{recipe} has no {path_in_image}"
            temporary.chmod(0o755)
    return path


if __name__ == "__main__":
    for program in sys.argv[1:]:
        ensure_go_program(program)
