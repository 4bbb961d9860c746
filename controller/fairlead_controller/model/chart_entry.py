"""The entry for a Helm chart in a cluster spec's `manifests`."""

from __future__ import annotations

from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field
from pydantic.alias_generators import to_camel

from fairlead_wire.kubernetes.helm_charts import RELEASE_PATTERN, format_chart_path


class ChartEntry(BaseModel):
    """A Helm chart that the client renders. The controller treats the output as a manifest file.

    There are no inline values, because any value can be a password, and a spec is neither encrypted nor private.
    """

    model_config = ConfigDict(frozen=True, extra="forbid", alias_generator=to_camel, populate_by_name=True)

    name: Annotated[str, Field(pattern=RELEASE_PATTERN)]
    namespace: Annotated[str, Field(pattern=r"^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$")] = "default"
    chart: Annotated[str, Field(min_length=1)]
    repo: str = ""
    version: str = ""
    values_files: tuple[str, ...] = ()
    api_versions: tuple[str, ...] = ()

    @property
    def path(self) -> str:
        """The key of the rendered chart among the spec's files."""
        return format_chart_path(self.namespace, self.name)
