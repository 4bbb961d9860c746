"""Opens the bundle of an installation: a file, a URL, or the bundle that was released with this wheel."""

from __future__ import annotations

from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path

from fairlead_cli.bundle.download import RemoteBundle, download_bundle, parse_url
from fairlead_cli.bundle.reader import Bundle, open_bundle
from fairlead_cli.images.progress import StepReporter
from fairlead_wire.errors import Invalid


@dataclass
class BundleSource:
    """The location of a bundle. `opened` is None until the bundle is needed, so that a preview downloads no release."""

    location: Path | RemoteBundle
    is_released: bool = False
    opened: Bundle | None = None

    def open(self, step: StepReporter) -> Bundle:
        """Return the bundle, and download it if necessary."""
        if self.opened is None:
            location = self.location
            self.opened = open_bundle(location if isinstance(location, Path) else download_bundle(location, step))
        return self.opened

    def describe_verification(self) -> str:
        """Return what shows that the bundle is the intended one."""
        if isinstance(self.location, RemoteBundle):
            return f"The file must have the SHA-256 checksum {self.location.sha256}."
        assert self.opened is not None
        return f"Fairlead cannot verify who created the file. Its digest is {self.opened.digest}."


def open_bundle_option(value: str, release: str, step: StepReporter) -> BundleSource:
    """Open the value of --bundle. Raises `Invalid` unless it has this Fairlead, and `release` if that is set."""
    source = BundleSource(parse_url(value) if "://" in value else Path(value))
    document = source.open(step).document
    if document.fairlead != version("fairlead") or release not in ("", document.release):
        raise Invalid(
            f"{source.location} contains Fairlead {document.fairlead} and Kubernetes {document.release}, but Fairlead "
            f"{version('fairlead')} and Kubernetes {release or document.release} are required.",
            f"Run `fairlead images bundle create --kubernetes {release or document.release} --out FILE`.",
        )
    return source
