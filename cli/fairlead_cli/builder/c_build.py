"""Compiles C programs whose source is in a Go module. Kubernetes has one: `pause`."""

from __future__ import annotations

from pathlib import Path

from fairlead_cli.builder import host_tools
from fairlead_cli.builder.go import build as go_build
from fairlead_cli.builder.go.toolchain import GoToolchain
from fairlead_cli.builder.recipe import CProgram
from fairlead_cli.builder.variant import detect_architecture
from fairlead_cli.images.process import run_tool
from fairlead_cli.images.progress import StepReporter

COMPILE_TIMEOUT_SECONDS = 120.0


def compile_c_program(
    program: CProgram, module_dir: Path, toolchain: GoToolchain, out: Path, step: StepReporter
) -> None:
    """Compile a C file of a pinned Go module to `out`. Raises ImageError if no compiler is available."""
    architecture = toolchain.architecture
    name = "gcc" if architecture == detect_architecture() else f"{host_tools.get_gnu_triplet(architecture)}-gcc"
    compiler = host_tools.require_program(name, f"compile {program.name}", step)
    source = go_build.fetch_module_source(program.package, module_dir, toolchain, step) / program.source
    step.update(f"compiling {source.name}")
    run_tool(
        [compiler, *program.flags, "-o", str(out), source.name],
        timeout=COMPILE_TIMEOUT_SECONDS,
        advice="Install a C compiler with static libraries (Debian: gcc and libc6-dev).",
        cwd=source.parent,
    )
