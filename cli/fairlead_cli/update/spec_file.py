"""Sets the Kubernetes version in the user's spec file, and keeps its encoding, line endings and comments."""

from __future__ import annotations

import re
import stat
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from fairlead_controller.offline.specs import read_name_and_version
from fairlead_wire.errors import FairleadError
from fairlead_wire.util.atomic_files import replace_file
from fairlead_wire.util.text_files import decode_text, read_limited

MAX_OCCURRENCES = 20
"""The old version can also be in comments or image tags. The file is parsed once for each occurrence."""


def write_kubernetes_version(path: Path, cluster: str, old: str, new: str) -> bool:
    """Replace a cluster's version in a spec, and return whether the spec has the new version now.

    Many fleets have a cluster with the default name, so a spec with any other version is not changed.
    """
    with suppress(FairleadError, OSError):
        with path.open("rb") as file:
            content = read_limited(file, str(path))
        if _has_version(content, cluster, new):
            return True
        for edited in islice(_replace_each(content, old.removeprefix("v"), new.removeprefix("v")), MAX_OCCURRENCES):
            if _has_version(edited, cluster, new):
                replace_file(path.resolve(), edited, stat.S_IMODE(path.stat().st_mode))
                return True
    return False


def _has_version(content: bytes, cluster: str, version: str) -> bool:
    return read_name_and_version(decode_text(content, "the spec", "#")) == (cluster, version)


def _replace_each(content: bytes, old: str, new: str) -> Iterator[bytes]:
    """Yield the content once for each occurrence of a text, with only that occurrence replaced."""
    for encoding in ("utf-8", "utf-16-le", "utf-16-be"):
        for match in re.finditer(re.escape(old.encode(encoding)), content):
            yield content[: match.start()] + new.encode(encoding) + content[match.end() :]
