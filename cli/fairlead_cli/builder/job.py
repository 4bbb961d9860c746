"""The inputs of one image build, shared by all kinds of recipe."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from fairlead_cli.builder.recipe import Recipe
from fairlead_cli.images.archive import KEY_LABEL
from fairlead_cli.images.progress import StepReporter


@dataclass(frozen=True)
class BuildJob:
    """The inputs for building one image.

    `directory` has the recipe's files. `key` is the image's cache key, and `architecture` is a name such as "amd64".
    `out` is the archive to write, `scratch` is a temporary directory, and `step` reports progress.
    """

    recipe: Recipe
    directory: Path
    key: str
    architecture: str
    out: Path
    scratch: Path
    step: StepReporter
    extra_labels: Mapping[str, str] = field(default_factory=dict)

    @property
    def labels(self) -> dict[str, str]:
        """The labels of the image."""
        return {KEY_LABEL: self.key, **self.extra_labels}
