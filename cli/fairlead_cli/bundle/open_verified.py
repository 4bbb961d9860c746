"""Opens a bundle only after verifying it. Every command that takes images from a bundle uses this module."""

from __future__ import annotations

from pathlib import Path

from fairlead_cli.bundle import tarball, verify
from fairlead_cli.bundle.reader import Bundle
from fairlead_cli.images.progress import StepReporter
from fairlead_wire.errors import Invalid, Missing, Problem


def open_verified_bundle(path: Path, digest: str, step: StepReporter) -> Bundle:
    """Verify a bundle and open it. `digest` is the digest that it must have, or empty to accept any.

    Raises Missing if the file does not exist, and Invalid with every problem found.
    """
    if not path.is_file():
        raise Missing(
            f"Bundle file {path} not found.",
            "Check the path, or run `fairlead images bundle create` to create a bundle.",
        )
    messages = verify.find_problems(path, step)
    if messages:
        problems = [Problem("", text) for text in messages]
        raise Invalid(f"{path} is not a valid bundle.", tarball.ADVICE, problems)
    bundle = Bundle(path)
    if digest and digest != bundle.digest:
        message = f"Digest mismatch: {path} has digest {bundle.digest}, expected {digest}."
        raise Invalid(
            message, "Check that you have the correct bundle file and that the digest comes from a trusted source."
        )
    return bundle
