"""Records where an image or program came from, in a file next to it in the build cache."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal

from fairlead_cli.builder.cache import BuildCache

Origin = Literal["pulled", "downloaded", "built"]


@dataclass(frozen=True)
class Source:
    """An upstream image reference or download URL, with the "sha256:…" digest of what it served."""

    location: str
    digest: str


@dataclass(frozen=True)
class Provenance:
    """The origin of an image or program, and the upstream artifacts in it.

    A "pulled" image is upstream's, unchanged. A "downloaded" one contains upstream's released binaries. A "built" one
    contains only programs that Fairlead compiled or installed from packages, although its base image may be pulled.
    """

    origin: Origin = "built"
    sources: tuple[Source, ...] = ()


def get_provenance_path(artifact: Path) -> Path:
    """Return the path of the file that describes a cached artifact."""
    return artifact.with_name(f"{artifact.name}.json")


def write_provenance(artifact: Path, provenance: Provenance, cache: BuildCache) -> None:
    """Record an artifact's provenance. Call this first, so that the artifact never exists without it."""
    with cache.write_atomically(get_provenance_path(artifact)) as temporary:
        temporary.write_text(json.dumps(asdict(provenance)), encoding="utf-8")


def read_provenance(artifact: Path) -> Provenance:
    """Return the provenance of a cached artifact. An artifact without upstream parts has no record."""
    try:
        record = json.loads(get_provenance_path(artifact).read_bytes())
    except FileNotFoundError:
        return Provenance()
    return Provenance(record["origin"], tuple(Source(**source) for source in record["sources"]))
