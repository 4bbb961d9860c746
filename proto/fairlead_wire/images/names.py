"""Parses and validates image names for the fleet's registry. No I/O.

The grammar is from github.com/distribution/reference v0.6.0, regexp.go.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.images.references import qualify_name

LATEST = "latest"
# The length limits of repository names and tags are from reference.go in the same project.
MAX_REPOSITORY_LENGTH = 255
MAX_TAG_LENGTH = 128
_COMPONENT = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
_REPOSITORY = re.compile(rf"{_COMPONENT}(?:/{_COMPONENT})*")
_TAG = re.compile(rf"[A-Za-z0-9_][A-Za-z0-9_.-]{{0,{MAX_TAG_LENGTH - 1}}}")


@dataclass(frozen=True)
class ImageName:
    """The name of a container image, split into repository and tag.

    `repository` includes the registry, as in "docker.io/library/nginx".
    """

    repository: str
    tag: str

    def __str__(self) -> str:
        """Return the full image reference."""
        return f"{self.repository}:{self.tag}"


def parse_image_name(reference: str) -> ImageName:
    """Parse an image reference as Docker does: "nginx" means docker.io/library/nginx:latest.

    Raises `Invalid` for a malformed reference or one with a digest. A registry with a port or uppercase letters is also
    invalid, because it cannot be part of a repository name in another registry.
    """
    without_digest, _, digest = reference.partition("@")
    if digest:
        raise _build_reference_error(reference, "digests are not supported", "Use only a name and a tag")
    head, colon, tag = without_digest.rpartition(":")
    if not colon or "/" in tag:
        head, tag = without_digest, LATEST
    repository = qualify_name(head)
    if len(repository) > MAX_REPOSITORY_LENGTH or not _REPOSITORY.fullmatch(repository):
        raise _build_repository_error(reference, repository)
    if not _TAG.fullmatch(tag):
        raise _build_reference_error(
            reference,
            f"the tag {tag!r} is not valid",
            "Use at most 128 letters, digits, periods, underscores and hyphens, starting with a letter, digit "
            "or underscore",
        )
    return ImageName(repository, tag)


def _build_repository_error(reference: str, repository: str) -> Invalid:
    """Return the error that explains why a repository name is invalid."""
    registry, _, rest = repository.partition("/")
    if rest and (":" in registry or registry != registry.lower()):
        problem = f"the fleet registry cannot store images whose registry ({registry}) has a port or uppercase letters"
        return _build_reference_error(reference, problem, "Retag the image with a lowercase registry name and no port")
    return _build_reference_error(
        reference,
        "expected [REGISTRY/]REPOSITORY[:TAG] with a lowercase repository name",
        "Use a name such as registry.k8s.io/etcd:3.7.3-0",
    )


def _build_reference_error(reference: str, problem: str, next_step: str) -> Invalid:
    """Return an `Invalid` error for an image reference, which is truncated if it is too long."""
    truncated = reference if len(reference) <= MAX_REPOSITORY_LENGTH else f"{reference[:MAX_REPOSITORY_LENGTH]}…"
    detail = f"{truncated!r}: {problem}"
    return Invalid(f"Invalid image name {detail}.", f"{next_step}.", [Problem("reference", detail)])
