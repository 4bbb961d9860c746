"""What has been collected so far, in memory and still with its secrets, and what could not be."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

import yaml

from fairlead_wire.errors import FairleadError


@dataclass
class Collected:
    """`documents` and `logs` by their paths in the archive; `gaps`: a sentence for each thing that is not there."""

    documents: dict[str, Any] = field(default_factory=dict)
    logs: dict[str, str] = field(default_factory=dict)
    gaps: list[str] = field(default_factory=list)

    @contextmanager
    def trying(self, what: str) -> Iterator[None]:
        """What fails in the block is noted: a fleet that needs support is seldom whole."""
        try:
            yield
        except FairleadError as error:
            self.gaps.append(f"{what}: {error.message}")
        except TimeoutError:
            self.gaps.append(f"{what}: no whole answer came in time.")
        except (ValueError, yaml.YAMLError):
            self.gaps.append(f"{what}: the answer can't be read.")
