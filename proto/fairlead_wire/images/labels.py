"""The labels of images that Fairlead builds."""

from __future__ import annotations

NEEDS_GLIBC_LABEL = "io.fairlead.needs-glibc"
"""Set to "true" on an image whose program runs in the host's file system and is linked against glibc."""
KEY_LABEL = "io.fairlead.image-key"
"""The hash of the build's inputs."""
