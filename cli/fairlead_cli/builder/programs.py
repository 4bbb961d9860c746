"""Provides the Go programs of images: from the cache, as upstream's released binaries, or by compiling them."""

from __future__ import annotations

import os
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from fairlead_cli.builder.cache import BuildCache, compute_key
from fairlead_cli.builder.cache_keys import CacheKeys
from fairlead_cli.builder.estimate import get_compile_step_name
from fairlead_cli.builder.go import build, pins, toolchain
from fairlead_cli.builder.go.memory import plan_local_memory
from fairlead_cli.builder.locks import lock_entry
from fairlead_cli.builder.parallel import BuildRun
from fairlead_cli.builder.provenance import Provenance, Source, read_provenance, write_provenance
from fairlead_cli.builder.recipe import Download, GoBinary
from fairlead_cli.builder.upstream.download import download_programs
from fairlead_cli.builder.upstream.locations import UpstreamLocations


class ProgramProvider:
    """Obtains the programs of one variant. Its methods may be called from several threads."""

    def __init__(self, keys: CacheKeys, cache: BuildCache, locations: UpstreamLocations) -> None:
        self._keys = keys
        self._variant = keys.variant
        self._recipes = keys.variant.recipes
        self._cache = cache
        self._locations = locations

    def get_path(self, binary: GoBinary) -> Path:
        """Return the cache path of a program, which may not exist."""
        if download := self._variant.find_download(binary):
            return self._get_download_dir(download) / binary.name
        return self._cache.get_binary_path(binary.module, self._keys.get_module_key(binary.module), binary.name)

    def get_provenance(self, binary: GoBinary) -> Provenance:
        """Return where a cached program came from."""
        download = self._variant.find_download(binary)
        return read_provenance(self._get_download_dir(download)) if download else Provenance()

    def list_missing_downloads(self, binaries: Iterable[GoBinary]) -> list[Download]:
        """Return the released files that these programs need and that are not cached."""
        downloads = {download.url: download for download in map(self._variant.find_download, binaries) if download}
        return [download for download in downloads.values() if not self._get_download_dir(download).is_dir()]

    def group_uncompiled(self, binaries: Iterable[GoBinary]) -> dict[str, set[str]]:
        """Return the names of the programs that must be compiled by Go module, so that each module is compiled once."""
        names: dict[str, set[str]] = {}
        for binary in binaries:
            if not self._variant.find_download(binary) and not self.get_path(binary).exists():
                names.setdefault(binary.module, set()).add(binary.name)
        return names

    def obtain(self, binary: GoBinary, run: BuildRun, also_needed: Iterable[GoBinary] = ()) -> Path:
        """Return the path of a program. If it is compiled, so are the programs of its module in `also_needed`."""
        path = self.get_path(binary)
        if path.exists():
            return path
        if download := self._variant.find_download(binary):
            self._download(download, run)
        else:
            self._compile(binary.module, [binary, *also_needed], run)
        return path

    def ensure_toolchain(self, module: str, run: BuildRun) -> toolchain.GoToolchain:
        """Return a Go module's toolchain for the variant's architecture, installing it if needed."""
        version = self._recipes.modules[module].go
        with lock_entry(self._cache, version, run.check_canceled):
            step = run.start_step(version)
            go = toolchain.ensure_toolchain(
                self._cache, step, os.environ.get("PATH", ""), toolchain.DEFAULT_LOCATIONS, version
            )
            if step.has_reported:
                step.finish("installed")
        return replace(go, architecture=self._variant.architecture)

    def _get_download_dir(self, download: Download) -> Path:
        """Return the cache directory for the programs of a released file."""
        return self._cache.get_directory(
            "downloads", compute_key(self._keys.identify_download(download), *download.programs)
        )

    def _download(self, download: Download, run: BuildRun) -> None:
        """Download and verify a released file, unless another thread or process does so first."""
        directory = self._get_download_dir(download)
        with lock_entry(self._cache, directory.name, run.check_canceled):
            run.check_canceled()
            if directory.is_dir():
                return
            step = run.start_step(f"{download.url.rpartition('/')[2]} (download)")
            with self._cache.write_atomically(directory) as temporary:
                temporary.mkdir()
                url = self._locations.locate_file(download.url)
                pin = self._recipes.checksums.get(download.url, "")
                digest = download_programs(download, url, pin, temporary, step)
                write_provenance(directory, Provenance("downloaded", (Source(download.url, digest),)), self._cache)
            step.finish("downloaded and verified")

    def _compile(self, module: str, binaries: list[GoBinary], run: BuildRun) -> None:
        """Compile the missing programs of a Go module."""
        go, directory = self.ensure_toolchain(module, run), self._recipes.get_module_dir(module)
        # Two `go build` processes would both compile the libraries that they share, which takes minutes for Kubernetes.
        # Modules with different libraries compile in parallel, and use the CPU time that the other one leaves idle.
        libraries = "other" if module in pins.INDEPENDENT_MODULES else "kubernetes"
        lock = f"{go.version}-libraries-{libraries}" if plan_local_memory().allows_parallel_modules else "go-memory"
        with lock_entry(self._cache, lock, run.check_canceled):
            run.check_canceled()
            if names := self.group_uncompiled(binaries).get(module):
                self._keys.require_unchanged_module(module)
                step = run.start_step(get_compile_step_name(module))
                build.build_binaries(module, self._recipes.modules[module], directory, names, go, self._cache, step)
                step.finish("compiled")
