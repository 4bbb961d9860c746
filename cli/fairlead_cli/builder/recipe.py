"""The formats of recipe.toml and module.toml. Each directory under deploy/images/ describes one image."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, model_validator

from fairlead_cli.builder.go.toolchain import GO_VERSION
from fairlead_wire.images.own_images import is_own_image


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
