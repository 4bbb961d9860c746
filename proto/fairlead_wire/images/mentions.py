"""Finds the images that a Kubernetes object or a manifest names. No I/O.

The search works on text, because an image can be in any field: a container, an image volume, a custom resource, or the
arguments of an operator. It also finds words that only look like an image, so callers compare the result with the
images that they know.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from fairlead_wire.images.references import get_repository, normalize_reference

_ESCAPE = re.compile(r"\\(?:u[0-9a-fA-F]{4}|.)")
_WORD = re.compile(r"[\w.:/@-]+", re.ASCII)
_IMAGE_FIELD = re.compile(r"""(?:[iI]mage(?:Name)?|reference)["' ]{0,4}:[\s"'>|-]{0,99}([\w.:/@-]+)""", re.ASCII)
_MAX_REFERENCE_LENGTH = 1000


def find_image_names(text: str) -> set[str]:
    """Return the images in JSON or YAML, as "REPOSITORY:TAG" or "REPOSITORY@DIGEST" with a full repository name.

    A single word, such as "nginx", counts only in an image field.
    """
    text = _ESCAPE.sub(" ", text)
    words = {word for word in set(_WORD.findall(text)) if ":" in word or "/" in word}
    words.update(_IMAGE_FIELD.findall(text))
    return {name for word in words if len(word) <= _MAX_REFERENCE_LENGTH for name in _list_names(word)}


def _list_names(word: str) -> Iterator[str]:
    """Yield the name of a reference, also without its first part. Pods on Docker prepend the fleet's registry."""
    reference = word.rpartition("://")[2]
    yield _format_name(reference)
    rest = reference.partition("/")[2]
    host, slash, _ = rest.partition("/")
    if slash and ("." in host or host == "localhost"):
        yield _format_name(rest)


def _format_name(reference: str) -> str:
    """Return a full reference without a tag before its digest, because runtimes ignore that tag."""
    name, _, digest = reference.partition("@")
    return f"{get_repository(name)}@{digest}" if digest else normalize_reference(name)
