"""The image builder: plans builds, runs them, and returns images as archives or loads them into a Docker Engine.

Example:

    builder = ImageBuilder(report=print)
    images = builder.build(["etcd", "nginx"])    # name → BuiltImage, each with an archive in the cache
    builder.load(["lab-node"], EngineImages())   # builds and loads what is missing
    kubectl = builder.build_binary("kubectl")
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Literal

from fairlead_cli.builder import host_tools
from fairlead_cli.builder.assembly import ImageAssembler
from fairlead_cli.builder.cache import BuildCache, get_default_cache_root
from fairlead_cli.builder.cache_keys import CacheKeys
from fairlead_cli.builder.estimate import BuildCost, RemainingWork, estimate_cost, list_step_costs
from fairlead_cli.builder.go import toolchain
from fairlead_cli.builder.kubernetes_releases import KUBERNETES
from fairlead_cli.builder.locks import WHOLE_CACHE, lock_entry, use_cache
from fairlead_cli.builder.parallel import BuildRun
from fairlead_cli.builder.plan import ImageOrigin, PlannedImage, list_needed_binaries, plan_builds
from fairlead_cli.builder.provenance import Provenance, read_provenance
from fairlead_cli.builder.recipe import GoBinary
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.builder.upstream.locations import is_registry_reachable, read_locations
from fairlead_cli.builder.variant import (
    BuildVariant,
    ImageSource,
    detect_architecture,
    parse_architecture,
    require_linux,
)
from fairlead_cli.images import archive
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.progress import ProgressCallback, StepReporter, ignore_progress
from fairlead_cli.system.shipped_files import ROOT
from fairlead_wire.images.versions import Versions

BuildSource = Literal["auto", "upstream", "source"]


@dataclass(frozen=True)
class BuiltImage:
    """A built or pulled container image, with the path of its archive in the build cache.

    `name` is its recipe and `images` are its references. `image_id` ("sha256:…") and `manifest` are the digests of its
    configuration and manifest. `origin` says whether this run found it in the cache, pulled it or built it, and
    `seconds` how long that took. `provenance` says where its content came from, also if it was cached.
    """

    name: str
    images: tuple[str, ...]
    archive: Path
    image_id: str
    manifest: str
    origin: ImageOrigin
    seconds: float
    provenance: Provenance = field(default_factory=Provenance)

    @property
    def ids(self) -> frozenset[str]:
        """The IDs that Docker may report for the image.

        With the containerd image store, the ID is the manifest's digest.
        """
        return frozenset((self.image_id, self.manifest))


class ImageBuilder:
    """Builds images from the recipes that ship with Fairlead and stores them in the cache.

    All images of one builder have the same source. "upstream" pulls upstream's images and downloads its binaries, and
    "source" never contacts upstream's registries. "auto" is decided by `choose_source`. `platform` defaults to this
    machine's. `refresh` discards cached images that may have received updates under the same name. `kubernetes`
    adds the recipes of a patch that Fairlead does not pin. `versions` replace the pinned patches of other programs.
    """

    def __init__(
        self,
        root: Path = ROOT,
        *,
        cache: BuildCache | None = None,
        engine: EngineImages | None = None,
        report: ProgressCallback = ignore_progress,
        source: BuildSource = "auto",
        platform: str = "",
        kubernetes: str = "",
        versions: Versions | None = None,
        refresh: bool = False,
        prefer_cached: bool = True,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.root = root
        self.cache = cache or BuildCache(get_default_cache_root(os.environ, Path.home()))
        self.engine = engine or EngineImages()
        self.recipes = load_recipes(root, kubernetes, versions)
        self.architecture = parse_architecture(platform)
        self._report = report
        self._source = source
        self._prefer_cached = prefer_cached and not refresh
        self._clock = clock
        self._locations = read_locations(os.environ)
        if refresh:
            self.cache.expire_moving_inputs()
        self._assemblers = {"upstream": self._create_assembler("upstream"), "source": self._create_assembler("source")}

    def choose_source(self, names: Iterable[str] = ()) -> ImageSource:
        """Return the source of this builder's images. For "auto", the first call decides it for the named images."""
        return self._decide_source(self._resolve_names(names), ())

    def plan(self, names: Iterable[str] = ()) -> list[PlannedImage]:
        """Return the images and their bases, each with whether it would be taken from the cache, pulled or built.

        Without names, plan every image that is not marked `on_demand`.
        """
        requested = self._resolve_names(names)
        assembler = self._assemblers[self.choose_source(requested)]
        return plan_builds(assembler.variant, requested, assembler.keys.is_cached)

    def estimate_cost(self, names: Iterable[str] = ()) -> BuildCost:
        """Estimate the time and disk space that `build` would take."""
        requested = self._resolve_names(names)
        assembler, planned = self._assemblers[self.choose_source(requested)], self.plan(requested)
        modules = assembler.programs.group_uncompiled(list_needed_binaries(assembler.variant, planned))
        return estimate_cost(assembler.variant, planned, modules, os.cpu_count() or 1)

    def check_cross_build(self, names: Sequence[str]) -> None:
        """Raise ImageError if the images are for another architecture and a tool for building them is missing."""
        if self.architecture == detect_architecture():
            return
        assembler, planned = self._assemblers[self.choose_source(names)], self.plan(names)
        for name in assembler.programs.group_uncompiled(list_needed_binaries(assembler.variant, planned)):
            if (module := self.recipes.modules[name]).cgo:
                host_tools.require_cross_tools(self.architecture, name, module.libraries)
        built = [image.name for image in planned if image.origin == "build"]
        if with_packages := [name for name in built if self.recipes.recipes[name].kind != "static"]:
            host_tools.require_emulation(self.architecture, ", ".join(with_packages))

    def build(self, names: Iterable[str] = ()) -> dict[str, BuiltImage]:
        """Build or pull the images that are not cached in parallel, and return them by recipe name.

        Raises ImageError at the first failure.
        """
        requested = self._resolve_names(names)
        assembler, planned = self._assemblers[self.choose_source(requested)], self.plan(requested)
        missing = [image for image in planned if image.origin != "cached"]
        seconds = dict(zip(missing, self._create_images(assembler, missing), strict=True)) if missing else {}
        return {
            image.name: self._read_built_image(assembler.keys, image.name, image.origin, seconds.get(image, 0.0))
            for image in planned
            if image.requested
        }

    def load(self, names: Iterable[str], engine: EngineImages | None = None) -> dict[str, BuiltImage]:
        """Build the images as needed and load those that the Engine does not have yet."""
        built = self.build(names)
        for image in built.values():
            self._load_image(image, engine or self.engine)
        return built

    def find(self, names: Iterable[str] = ()) -> dict[str, BuiltImage]:
        """Return the images that are already cached, without using the network."""
        requested = [self.recipes.resolve_name(name) for name in names] or list(self.recipes.recipes)
        keys = self._get_cached_keys(requested)
        return {name: self._read_built_image(keys, name, "cached", 0.0) for name in requested if keys.is_cached(name)}

    def get_cache_key(self, name: str) -> str:
        """Return the cache key of a recipe, without using the network."""
        return self._get_cached_keys([name]).get_image_key(name)

    def build_binary(self, name: str, release: str = "") -> Path:
        """Return the path of a Go program such as kubectl, downloading or compiling it if it is not cached."""
        binary = self.recipes.find_binary(name, release)
        programs = self._assemblers[self._decide_source((), [binary])].programs
        with use_cache(self.cache):
            return programs.obtain(binary, BuildRun(self._report, self._clock))

    def get_program_provenance(self, name: str, release: str = "") -> Provenance:
        """Return where the program that `build_binary` returned came from."""
        binary = self.recipes.find_binary(name, release)
        return self._assemblers[self._decide_source((), [binary])].programs.get_provenance(binary)

    def ensure_toolchain(self, release: str = "") -> toolchain.GoToolchain:
        """Return the Go toolchain of a Kubernetes release, or of the default release, installing it if needed."""
        module = self.recipes.resolve_for_release(KUBERNETES, release)
        with use_cache(self.cache):
            return self._assemblers["source"].programs.ensure_toolchain(module, BuildRun(self._report, self._clock))

    def _create_assembler(self, source: ImageSource) -> ImageAssembler:
        variant = BuildVariant(self.recipes, source, self.architecture)
        keys = CacheKeys(variant, self.root, self.cache)
        return ImageAssembler(keys, self.root, self.cache, self.engine, self._locations)

    def _resolve_names(self, names: Iterable[str]) -> list[str]:
        """Return the recipe names for recipe names or image references, or the default recipes for none."""
        default_names = [name for name, recipe in self.recipes.recipes.items() if not recipe.on_demand]
        return [self.recipes.resolve_name(name) for name in names] or default_names

    def _get_cached_keys(self, names: Sequence[str]) -> CacheKeys:
        """Return the keys of the chosen source or, before the choice, of the source with more of the images cached."""
        if self._source != "auto":
            return self._assemblers[self._source].keys
        candidates = [assembler.keys for assembler in self._assemblers.values()]
        return max(candidates, key=lambda keys: sum(map(keys.is_cached, names)))

    def _decide_source(self, names: Sequence[str], binaries: Sequence[GoBinary]) -> ImageSource:
        """Resolve "auto" to upstream, unless everything is cached from source or upstream is needed but unreachable."""
        if self._source != "auto":
            return self._source
        upstream, from_source = self._assemblers["upstream"], self._assemblers["source"]
        if not any((*map(upstream.variant.has_upstream_parts, names), *map(upstream.variant.find_download, binaries))):
            return "source"  # both sources give the same result, so the choice stays open
        planned = plan_builds(upstream.variant, names, upstream.keys.is_cached)
        needs_network = any(image.origin == "pull" for image in planned) or bool(
            upstream.programs.list_missing_downloads([*list_needed_binaries(upstream.variant, planned), *binaries])
        )
        if not needs_network:
            self._source = "upstream"
        elif (
            self._prefer_cached
            and all(map(from_source.keys.is_cached, names))
            and not from_source.programs.group_uncompiled(binaries)
        ):
            self._source = "source"
        elif is_registry_reachable(self._locations.registry_url):
            self._source = "upstream"
        else:
            self._source = "source"
            StepReporter("upstream", self._report, self._clock).finish(
                f"{self._locations.registry_url} is unreachable, so the images are built from source, which is slower "
                "and omits some features. Add `--from upstream` to fail instead."
            )
        return self._source

    def _measure_work(self, assembler: ImageAssembler, planned: Sequence[PlannedImage]) -> RemainingWork:
        """Return a tracker for the steps that the planned images need."""
        modules = assembler.programs.group_uncompiled(list_needed_binaries(assembler.variant, planned))
        return RemainingWork(list_step_costs(assembler.variant, planned, modules), os.cpu_count() or 1)

    def _create_images(self, assembler: ImageAssembler, missing: Sequence[PlannedImage]) -> list[float]:
        """Pull or build images in parallel, and return the seconds that each took."""
        require_linux()
        self.check_cross_build([image.name for image in missing])
        run = BuildRun(self._report, self._clock, self._measure_work(assembler, missing))
        binaries = list_needed_binaries(assembler.variant, missing)
        with lock_entry(self.cache, WHOLE_CACHE, run.check_canceled, shared=True):
            return run.run_all([partial(assembler.ensure_image, image.name, run, binaries) for image in missing])

    def _read_built_image(self, keys: CacheKeys, name: str, origin: ImageOrigin, seconds: float) -> BuiltImage:
        """Describe an image from its archive in the cache."""
        path, images = keys.get_archive_path(name), self.recipes.recipes[name].images
        [image_id] = set(archive.read_image_ids(path).values())
        manifest = next(iter(archive.read_manifest_digests(path).values()), image_id)
        return BuiltImage(name, images, path, image_id, manifest, origin, seconds, read_provenance(path))

    def _load_image(self, image: BuiltImage, engine: EngineImages) -> None:
        """Load an image into an Engine unless it already has the same content under the image's names."""
        current_ids = {engine.get_image_id(reference) for reference in image.images}
        if current_ids <= image.ids:
            return
        step = StepReporter(image.name, self._report, self._clock)
        step.update(f"loading into {engine.host}")
        replaced_ids = [image_id for image_id in current_ids if image_id and engine.get_cache_key(image_id)]
        engine.load(image.archive)
        for image_id in replaced_ids:
            engine.remove_if_untagged(image_id)
        step.finish("loaded")
