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
class SupplyRoute:
    """The values of an installation's options. `host` is "" for this machine, or None if the server is unknown."""

    host: str | None = None
    ssh_config: str = ""
    password_file: str = ""
    source: str = ""
    bundle: str = ""

    @property
    def is_known(self) -> bool:
        """Whether there is a way to obtain images."""
        return self.host is not None or bool(self.bundle)

    def override(self, options: SupplyRoute) -> SupplyRoute:
        """Return the route with the options that are set. A source replaces a bundle, and a bundle a source."""
        route = replace(self, source="", bundle="") if options.source or options.bundle else self
        given = {name: value for name, value in asdict(options).items() if value}
        return replace(route, **given) if options.host is None else replace(route, **given | {"host": options.host})


def build_route(
    host: str | None, ssh_config: Path | None, password_file: Path | None, source: str | None, bundle: str | None
) -> SupplyRoute:
    """Return the route for a command's options, with paths that work in any directory."""
    config, password = (str(path.absolute()) if path else "" for path in (ssh_config, password_file))
    location = str(Path(bundle).absolute()) if bundle and "://" not in bundle else bundle
    return SupplyRoute(host, config, password, source or "", location or "")


def read_route(context: Context) -> SupplyRoute:
    """Return the stored route, which is unknown if the file is missing or damaged."""
    try:
        route = SupplyRoute(**json.loads(_get_path(context).read_bytes()))
    except (OSError, ValueError, TypeError, RecursionError, Invalid):
        return SupplyRoute()
    is_text = all(isinstance(value, str) for value in vars(replace(route, host=route.host or "")).values())
    return route if is_text and route.source in ("", "upstream", "source") else SupplyRoute()


def store_route(context: Context | None, options: SupplyRoute, is_upgrade: bool = False) -> None:
    """Store the options of a command that has used the controller's server. A failure only loses the convenience."""
    if context is None:
        return
    route = read_route(context).override(options)
    if is_upgrade:  # An earlier bundle is for another version of Fairlead.
        route = replace(route, bundle=options.bundle)
    if "?" in route.bundle:  # A signed URL is a secret, and expires. The fleet still depends on bundles.
        route = replace(route, bundle=re.sub(r"\?[^#]*", "", route.bundle))
    with suppress(OSError, Invalid):
        write_private(_get_path(context), json.dumps(asdict(route), indent=2).encode())


def _get_path(context: Context) -> Path:
    return get_recovery_directory(context.fleet_id) / "image-source.json"
