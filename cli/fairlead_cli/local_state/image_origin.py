"""Remembers how `fairlead install` obtained a fleet's images, so that `apply` and `update` can obtain more.

The record is on the machine that ran the installation, because it names that machine's files and SSH destinations.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from fairlead.client.contexts import Context
from fairlead_cli.local_state.recovery_files import get_recovery_directory
from fairlead_wire.errors import Invalid
from fairlead_wire.util.atomic_files import write_private


@dataclass(frozen=True)
class ImageOrigin:
    """Where a fleet's images come from: a bundle, or a build on the controller's server.

    The fields are options of `fairlead install`, and the keys of the stored file. `host` is "" for this machine, or
    None if the server is unknown.
    """

    host: str | None = None
    ssh_config: str = ""
    password_file: str = ""
    source: str = ""
    bundle: str = ""

    @property
    def is_known(self) -> bool:
        """Whether there is a way to obtain images."""
        return self.host is not None or bool(self.bundle)

    def override(self, options: ImageOrigin) -> ImageOrigin:
        """Return the origin with the options that are set. A source replaces a bundle, and a bundle a source."""
        origin = replace(self, source="", bundle="") if options.source or options.bundle else self
        given = {name: value for name, value in asdict(options).items() if value}
        return replace(origin, **given) if options.host is None else replace(origin, **given | {"host": options.host})


def build_image_origin(
    host: str | None, ssh_config: Path | None, password_file: Path | None, source: str | None, bundle: str | None
) -> ImageOrigin:
    """Return the origin for a command's options, with paths that work in any directory."""
    config, password = (str(path.absolute()) if path else "" for path in (ssh_config, password_file))
    location = str(Path(bundle).absolute()) if bundle and "://" not in bundle else bundle
    return ImageOrigin(host, config, password, source or "", location or "")


def read_image_origin(context: Context) -> ImageOrigin:
    """Return the stored origin, which is unknown if the file is missing or damaged."""
    try:
        origin = ImageOrigin(**json.loads(_get_path(context).read_bytes()))
    except (OSError, ValueError, TypeError, RecursionError, Invalid):
        return ImageOrigin()
    is_text = all(isinstance(value, str) for value in vars(replace(origin, host=origin.host or "")).values())
    return origin if is_text and origin.source in ("", "upstream", "source") else ImageOrigin()


def store_image_origin(context: Context | None, options: ImageOrigin, is_upgrade: bool = False) -> None:
    """Store the options of a command that has used the controller's server. A failure only loses the convenience."""
    if context is None:
        return
    origin = read_image_origin(context).override(options)
    if is_upgrade:  # An earlier bundle is for another version of Fairlead.
        origin = replace(origin, bundle=options.bundle)
    if "?" in origin.bundle:  # A signed URL is a secret, and expires. The fleet still depends on bundles.
        origin = replace(origin, bundle=re.sub(r"\?[^#]*", "", origin.bundle))
    with suppress(OSError, Invalid):
        write_private(_get_path(context), json.dumps(asdict(origin), indent=2).encode())


def _get_path(context: Context) -> Path:
    return get_recovery_directory(context.fleet_id) / "image-source.json"
