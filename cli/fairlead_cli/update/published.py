"""Limits the patches of `fairlead update` to the published ones, within the time budget of a check."""

from __future__ import annotations

from fairlead_cli.builder.upstream.publication import select_published_patches
from fairlead_wire.images.patch_listing import PatchListing
from fairlead_wire.images.versions import Versions

TOTAL_SECONDS = 9.0
"""The limit for the listing, the registries and the download sites together."""


def find_published_patches(listing: PatchListing, versions: Versions) -> PatchListing:
    """Return the listing without the patches that upstream has not published. `versions` are the current ones."""
    return select_published_patches(listing, versions, TOTAL_SECONDS - listing.seconds)
