"""Images in the fleet's registry."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from fairlead_wire.images.platforms import AMD64


@dataclass(frozen=True)
class FleetImage:
    """A container image that is stored in the fleet's registry.

    `reference` is the full reference that nodes use. `digest` and `image_id` are the "sha256:…" digests of the manifest
    and the configuration. `blobs` maps the digests of the configuration and layers to their sizes in bytes. `put_at` is
    the Unix time of the upload. `platform` and `labels` come from the configuration.
    """

    reference: str
    digest: str
    image_id: str
    blobs: Mapping[str, int]
    put_at: float
    platform: str = AMD64
    labels: Mapping[str, str] = field(default_factory=dict)

    @property
    def size(self) -> int:
        """The total size of the configuration and layers, in bytes."""
        return sum(self.blobs.values())
