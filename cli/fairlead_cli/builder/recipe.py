"""Loads and validates image recipes. Each directory under deploy/images/ describes one image."""

from __future__ import annotations

import tomllib
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Annotated, Any, Literal, TypeVar

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, ValidationError, model_validator

from fairlead_cli.builder import kubernetes_releases, program_versions, python_files
from fairlead_cli.builder.go.toolchain import GO_VERSION, select_go_release
from fairlead_cli.builder.program_versions import Table
from fairlead_cli.system.shipped_files import RECIPES
from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.images.own_images import is_own_image
from fairlead_wire.images.references import to_familiar_name
from fairlead_wire.images.versions import VERSIONS_FILE, Versions, format_image, parse_upstream_pins

RELEASE_RECIPE = "kube-apiserver"  # the recipe whose image tag is the default Kubernetes release
GO_DIRECTORY = "go"  # next to the recipes, with one subdirectory for each Go module


def _validate_absolute_path(path: str) -> str:
    """Return a path from an image recipe, or raise ValueError if it is not absolute."""
    if not path.startswith("/"):
        raise ValueError(f"`{path}` must be an absolute path")
    return path


def _validate_tagged_image(image: str) -> str:
    """Return an image reference from a recipe, or raise ValueError if it has no tag."""
    if ":" not in image.rpartition("/")[2]:
        raise ValueError(f"`{image}` must have a tag, such as `{image}:1.0`")
    return image


AbsolutePath = Annotated[str, AfterValidator(_validate_absolute_path)]
ImageName = Annotated[str, AfterValidator(_validate_tagged_image)]


class RecipeModel(BaseModel):
    """Base class of the immutable models for recipe files, which reject unknown keys."""

    model_config = ConfigDict(extra="forbid", frozen=True)


T = TypeVar("T", bound=RecipeModel)


class GoBinary(RecipeModel):
    """A Go program in an image: its module, its name and, in a static image, its path.

    A Dockerfile finds it at bin/NAME.
    """

    module: str
    name: str
    path: AbsolutePath | None = None


class CProgram(RecipeModel):
    """A C program whose source is in a Go module.

    `module` is the directory with the go.mod that pins the source. `package` is the Go module path, and `source` is the
    file's path in it.
    """

    module: str
    package: str
    source: str
    name: str
    path: AbsolutePath
    flags: tuple[str, ...] = ()


class ModuleFiles(RecipeModel):
    """Files that are copied from a Go module into an image.

    `module` is the directory with the go.mod that pins the source. `package` is the Go module path, `source` is a glob
    pattern in it, and `path` is the target directory in the image.
    """

    module: str
    package: str
    source: str
    path: AbsolutePath


class Recipe(RecipeModel):
    """The description of one image in a recipe.toml.

    `kind` selects how the image is built:

    - static: programs and files on an empty base, written by the builder itself
    - dockerfile: an ordinary Dockerfile, built by Docker
    - debian: Debian's base image, pulled or built with mmdebstrap

    A recipe whose name is under [images] in versions.toml takes `images` from that file.
    """

    images: tuple[ImageName, ...] = Field(min_length=1)
    tagged_programs: tuple[str, ...] = ()  # set by the loader: the programs in versions.toml that the tag names
    kind: Literal["static", "dockerfile", "debian"]
    upstream: bool = False  # a public registry has an image of this name
    on_demand: bool = False  # built only when requested by name
    base: str = ""  # dockerfile: the recipe of the image in its FROM line
    suite: str = ""  # debian: the release
    python: Literal["", "dependencies", "project"] = ""  # dockerfile: the content of python/ in the context
    controller_dependencies: bool = False  # dockerfile: add the controller's own Python packages as controller-python/
    binaries: tuple[GoBinary, ...] = ()
    c_programs: tuple[CProgram, ...] = ()
    module_files: tuple[ModuleFiles, ...] = ()
    files: dict[AbsolutePath, str] = {}  # path in the image → file in the recipe's directory
    links: dict[AbsolutePath, AbsolutePath] = {}
    authorities: bool = False  # static: add Mozilla's CA bundle to /etc/ssl/certs
    user: str = ""
    entrypoint: tuple[str, ...] = ()
    command: tuple[str, ...] = ()
    environment: dict[str, str] = {}
    volumes: tuple[AbsolutePath, ...] = ()
    ports: tuple[str, ...] = ()

    @property
    def modules(self) -> list[str]:
        """The Go modules that its programs and files come from."""
        return sorted({part.module for part in self.binaries} | self.source_modules)

    @property
    def source_modules(self) -> set[str]:
        """The Go modules that provide C sources or plain files."""
        return {part.module for part in self.c_programs} | {part.module for part in self.module_files}

    @model_validator(mode="after")
    def _validate_for_kind(self) -> Recipe:
        """Reject a recipe whose fields are missing or contradictory for its `kind`."""
        if self.kind == "static" and any(binary.path is None for binary in self.binaries):
            raise ValueError("each binary in a static image requires a `path`")
        if self.kind == "static" and not (self.entrypoint or self.command):
            raise ValueError("a static image requires an `entrypoint` or a `command`")
        if self.kind == "dockerfile" and not self.base:
            raise ValueError(
                "a dockerfile image requires `base`: the name of the recipe that builds the image in the "
                "Dockerfile's FROM line"
            )
        if self.upstream and any(map(is_own_image, self.images)):
            raise ValueError("Fairlead's own images are never pulled from a public registry: remove `upstream`")
        if self.kind == "debian" and not self.suite:
            raise ValueError('a debian image requires a `suite`, such as `suite = "trixie"`')
        return self


class Substitution(RecipeModel):
    """A change to one source file of a Go dependency. The text `old` must occur exactly once in the file.

    With `until`, the replaced text continues to the end of the next occurrence of `until`.
    """

    file: str
    old: str = Field(min_length=1)
    until: str = ""
    new: str


class TrimmedModule(RecipeModel):
    """A Go dependency that is compiled without the paths in `without`, and with the changes in `substitutions`."""

    package: str
    without: tuple[str, ...] = ()
    substitutions: tuple[Substitution, ...] = ()


class GoModule(RecipeModel):
    """The build settings of a Go module, from the module.toml next to its go.mod.

    - `binaries`: the Go package of each program, by program name
    - `go`: the Go release that compiles the module
    - `libraries`: the pkg-config names of the required C libraries
    - `flags`: additional arguments for `go build`
    - `pins`: the file with the dependency versions, whose checksums are in the .sum file of the same name
    - `package`, `version`: the Go module and pinned version of the program of the same name in versions.toml
    - `unpinned_release`: the patch to build, if `pins` belongs to another patch and is only a template
    - `newer`: the dependencies that may be newer than Kubernetes' version
    - `trimmed`: the trimmed dependencies, by the name of the directory with their replacement files
    """

    cgo: bool
    go: str = GO_VERSION
    pins: str = "go.mod"
    package: str = ""
    version: str = ""
    unpinned_release: str = ""
    libraries: tuple[str, ...] = ()
    flags: tuple[str, ...] = ()
    ldflags: tuple[str, ...] = ()
    newer: tuple[str, ...] = ()
    trimmed: dict[str, TrimmedModule] = {}
    binaries: dict[str, str] = Field(min_length=1)


class Download(RecipeModel):
    """A file that upstream releases, with the programs of a Go module that it contains.

    `url` may contain `{version}`, `{release}` and `{architecture}`. `needs_glibc` marks dynamically linked programs.
    `checksums` names a file next to it with its SHA-256, where `{file}` stands for its name. `prefix` is the directory
    of the programs in an archive, and may contain `{architecture}`.
    """

    module: str
    programs: tuple[str, ...] = Field(min_length=1)
    url: Annotated[str, Field(pattern="^https://")]
    checksums: str = "{file}.sha256"
    prefix: str = ""
    needs_glibc: bool = False


class UpstreamPins(RecipeModel):
    """The tables of versions.toml with image digests by full reference, released files, and checksums by URL."""

    digests: dict[str, Annotated[str, Field(pattern="^sha256:[0-9a-f]{64}$")]] = {}
    checksums: dict[str, Annotated[str, Field(pattern="^(sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128})$")]] = {}
    downloads: tuple[Download, ...] = ()


@dataclass(frozen=True)
class RecipeCatalog:
    """All recipes and Go modules under deploy/images/ by directory name, and the pins of upstream's artifacts.

    `kubernetes` and `versions` are the arguments of `load_recipes`.
    """

    directory: Path
    recipes: Mapping[str, Recipe]
    modules: Mapping[str, GoModule]
    digests: Mapping[str, str] = field(default_factory=dict)
    downloads: tuple[Download, ...] = ()
    checksums: Mapping[str, str] = field(default_factory=dict)
    kubernetes: str = ""
    versions: Versions = field(default_factory=dict)

    @property
    def release(self) -> str:
        """The default Kubernetes release, such as "v1.37.2"."""
        return self.recipes[RELEASE_RECIPE].images[0].rpartition(":")[2]

    @property
    def releases(self) -> list[str]:
        """All Kubernetes releases that can be built, oldest first."""
        others = (
            name.partition("@")[2]
            for name in self.recipes
            if name.startswith(kubernetes_releases.add_release_suffix(RELEASE_RECIPE, ""))
        )
        return kubernetes_releases.sort_releases((self.release, *others))

    def resolve_for_release(self, name: str, release: str) -> str:
        """Return the name of a release's variant of a recipe or Go module, or `name` if it uses the default one."""
        variants = (
            kubernetes_releases.add_release_suffix(name, each)
            for each in (release, kubernetes_releases.get_minor_version(release))
        )
        return next((variant for variant in variants if variant in self.recipes or variant in self.modules), name)

    def get_recipe_dir(self, name: str) -> Path:
        """Return the directory with a recipe's files."""
        return self.directory / kubernetes_releases.strip_release_suffix(name)

    def get_module_dir(self, name: str) -> Path:
        """Return the directory with a Go module's go.mod."""
        return self.directory / GO_DIRECTORY / kubernetes_releases.strip_release_suffix(name)

    def resolve_name(self, query: str) -> str:
        """Return the recipe name for a recipe name, an image reference or NAME@RELEASE. Raises Invalid."""
        if query in self.recipes:
            return query
        base, _, release = query.partition("@")
        if release and base in self.recipes and release in self.releases:
            return self.resolve_for_release(base, release)
        for name, recipe in self.recipes.items():
            if to_familiar_name(query) in map(to_familiar_name, recipe.images):
                return name
        raise Invalid(f"No recipe found for image `{query}`.", f"Choose from: {', '.join(sorted(self.recipes))}.")

    def find_binary(self, name: str, release: str = "") -> GoBinary:
        """Return a Go program of a Kubernetes release. Raises Invalid if no module builds it."""
        return GoBinary(module=self.resolve_for_release(self.find_module_for_binary(name), release), name=name)

    def find_module_for_binary(self, binary: str) -> str:
        """Return the name of the Go module that builds a program. Raises Invalid if there is none."""
        for name, module in self.modules.items():
            if binary in module.binaries:
                return name
        raise Invalid(f"No Go module under {self.directory} builds `{binary}`.", "Add it to a module.toml.")


def load_recipes(root: Path, kubernetes: str = "", versions: Versions | None = None) -> RecipeCatalog:
    """Load all recipes that ship with Fairlead. Raises Invalid with every problem in every file.

    If `kubernetes` is another patch of a supported minor version, the catalog also has the recipes of that patch.
    `versions` replace the pinned versions of other programs, in the recipes that this Kubernetes version uses.
    """
    directory = root / RECIPES
    problems: list[Problem] = []
    recipe_files = sorted(directory.glob("*/recipe.toml"))
    module_files = sorted(directory.glob(f"{GO_DIRECTORY}/*/module.toml"))
    recipes = dict(_parse_toml_files(recipe_files, Recipe, program_versions.complete_recipe, problems))
    modules = dict(_parse_toml_files(module_files, GoModule, program_versions.complete_module, problems))
    if not recipes and not problems:
        raise Invalid(f"No image recipes found in {directory}.", "Reinstall Fairlead, which includes the recipes.")
    recipes = {name: _expand_version(recipe, root) for name, recipe in recipes.items()}
    pins = _validate_upstream_pins(problems)
    catalog = RecipeCatalog(
        directory, recipes, modules, pins.digests, pins.downloads, pins.checksums, kubernetes, dict(versions or {})
    )
    catalog = _add_release_variants(catalog, problems)
    catalog = _add_etcd_variants(catalog, problems)
    problems += list(_find_dangling_references(catalog))
    if problems:
        raise Invalid("The image recipes are invalid.", "Fix these errors and try again.", problems)
    if kubernetes:
        catalog = _add_unpinned_release(catalog, kubernetes)
    return program_versions.apply_versions(catalog)


def _validate_upstream_pins(problems: list[Problem]) -> UpstreamPins:
    """Return the downloads, digests and checksums of versions.toml, or append their errors to `problems`."""
    try:
        return UpstreamPins.model_validate(parse_upstream_pins())
    except ValidationError as error:
        problems += _list_problems(VERSIONS_FILE.name, error)
        return UpstreamPins()


def _add_unpinned_release(catalog: RecipeCatalog, release: str) -> RecipeCatalog:
    """Return the catalog with recipes and a Go module for a supported patch that has no .mod file."""
    template = kubernetes_releases.find_template_release(release, catalog.releases)
    if not template or release in catalog.releases:
        return catalog
    pinned = catalog.modules[catalog.resolve_for_release(kubernetes_releases.KUBERNETES, template)]
    module = kubernetes_releases.derive_module(
        catalog.modules[kubernetes_releases.KUBERNETES], catalog.release, release
    )
    module = module.model_copy(update={"pins": pinned.pins, "go": pinned.go, "unpinned_release": release})
    return replace(
        catalog,
        recipes={**catalog.recipes, **kubernetes_releases.derive_recipes(catalog.recipes, catalog.release, release)},
        modules={
            **catalog.modules,
            kubernetes_releases.add_release_suffix(kubernetes_releases.KUBERNETES, release): module,
        },
    )


def _add_release_variants(catalog: RecipeCatalog, problems: list[Problem]) -> RecipeCatalog:
    """Return the catalog with recipes and a Go module for each additional release that has a .mod file."""
    if RELEASE_RECIPE not in catalog.recipes or kubernetes_releases.KUBERNETES not in catalog.modules:
        return catalog
    recipes, modules = dict(catalog.recipes), dict(catalog.modules)
    pins = {
        path.stem: path
        for path in catalog.get_module_dir(kubernetes_releases.KUBERNETES).glob(kubernetes_releases.PINS_GLOB)
    }
    for release in kubernetes_releases.sort_releases(pins):
        module = kubernetes_releases.derive_module(
            catalog.modules[kubernetes_releases.KUBERNETES], catalog.release, release
        )
        modules[kubernetes_releases.add_release_suffix(kubernetes_releases.KUBERNETES, release)] = _select_go(
            module, pins[release], problems
        )
        recipes |= kubernetes_releases.derive_recipes(catalog.recipes, catalog.release, release)
    return replace(catalog, recipes=recipes, modules=modules)


def _add_etcd_variants(catalog: RecipeCatalog, problems: list[Problem]) -> RecipeCatalog:
    """Return the catalog with an etcd recipe and Go module for each minor version that pins its own etcd."""
    if kubernetes_releases.ETCD not in catalog.recipes or kubernetes_releases.ETCD not in catalog.modules:
        return catalog
    recipes, modules = dict(catalog.recipes), dict(catalog.modules)
    for path in sorted(catalog.get_module_dir(kubernetes_releases.ETCD).glob(kubernetes_releases.PINS_GLOB)):
        version = kubernetes_releases.parse_etcd_version(path.read_text(encoding="utf-8"))
        if not version:
            problems.append(
                Problem(f"{kubernetes_releases.ETCD}/{path.name}", "go.etcd.io/etcd/server/v3 is not required")
            )
            continue
        name = kubernetes_releases.add_release_suffix(kubernetes_releases.ETCD, path.stem)
        module = modules[kubernetes_releases.ETCD].model_copy(update={"pins": path.name, "version": version})
        modules[name] = _select_go(module, path, problems)
        tag = format_image(kubernetes_releases.ETCD, {kubernetes_releases.ETCD: version}).rpartition(":")[2]
        recipes[name] = kubernetes_releases.retag_recipe(
            recipes[kubernetes_releases.ETCD], tag, kubernetes_releases.ETCD, path.stem
        )
    return replace(catalog, recipes=recipes, modules=modules)


def _select_go(module: GoModule, pins: Path, problems: list[Problem]) -> GoModule:
    """Return a module's variant with the Go release that its .mod file requires."""
    go = select_go_release(pins.read_text(encoding="utf-8"))
    if not go:
        problems.append(Problem(f"{pins.parent.name}/{pins.name}", "no pinned Go release matches its `go` line"))
    return module.model_copy(update={"go": go})


def _parse_toml_files(
    paths: list[Path], model: type[T], complete: Callable[[str, Table], Table], problems: list[Problem]
) -> Iterator[tuple[str, T]]:
    """Yield the directory name and model of each valid file, and append the errors of the others to `problems`.

    `complete` receives the name and the file's content, and adds the values from versions.toml.
    """
    for path in paths:
        label = f"{path.parent.name}/{path.name}"
        try:
            table = complete(path.parent.name, tomllib.loads(path.read_text(encoding="utf-8")))
            yield path.parent.name, model.model_validate(table)
        except tomllib.TOMLDecodeError as error:
            problems.append(Problem(label, str(error)))
        except ValidationError as error:
            problems += _list_problems(label, error)


def _list_problems(label: str, error: ValidationError) -> list[Problem]:
    """Return a problem for each validation error in the file that `label` names."""
    return [Problem(f"{label}: {_format_location(detail['loc'])}", detail["msg"]) for detail in error.errors()]


def _expand_version(recipe: Recipe, root: Path) -> Recipe:
    """Replace `{version}` in the recipe's image tags with the version in pyproject.toml."""
    if not any("{version}" in image for image in recipe.images):
        return recipe
    version = python_files.read_project_table(root)["version"]
    return recipe.model_copy(update={"images": tuple(image.replace("{version}", version) for image in recipe.images)})


def _format_location(location: tuple[Any, ...]) -> str:
    """Join the location of a pydantic validation error into a dotted path."""
    return ".".join(map(str, location))


def _find_dangling_references(catalog: RecipeCatalog) -> Iterator[Problem]:
    """Yield a problem for each base, Go module, program or file that a recipe refers to and that does not exist."""
    for name, recipe in catalog.recipes.items():
        if recipe.base and recipe.base not in catalog.recipes:
            yield Problem(f"{name}/recipe.toml: base", f"recipe `{recipe.base}` not found")
        for binary in recipe.binaries:
            module = catalog.modules.get(binary.module)
            if module is None or binary.name not in module.binaries:
                yield Problem(
                    f"{name}/recipe.toml", f"Go module `{binary.module}` does not build a binary named `{binary.name}`"
                )
        for absent in sorted(recipe.source_modules - catalog.modules.keys()):
            yield Problem(f"{name}/recipe.toml", f"Go module `{absent}` not found")
        for file in recipe.files.values():
            if not (catalog.get_recipe_dir(name) / file).is_file():
                yield Problem(f"{name}/recipe.toml: files", f"file `{file}` not found in the recipe's directory")
