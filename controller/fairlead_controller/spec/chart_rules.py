"""Validates the entries for Helm charts in a spec's `charts` and `manifests`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from fairlead_controller.model.chart_entry import ChartEntry, ChartReference, ReleaseEntry
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_wire.errors import Problem
from fairlead_wire.kubernetes.helm_charts import MAX_RELEASES, find_reference_errors
from fairlead_wire.kubernetes.helm_releases import CHART_FILE_PREFIX


def check_charts(spec: ClusterConfig, files: Mapping[str, str]) -> Iterator[Problem]:
    """Yield the problems of all chart entries. Accepting a chart without its file would delete its objects."""
    if len(spec.charts) > MAX_RELEASES:
        yield Problem("spec.charts", f"has more than {MAX_RELEASES} entries. Deploy the others with Argo CD or Flux.")
        return
    first_locations: dict[str, str] = {}
    for where, entry, path in _list_entries(spec):
        first = first_locations.setdefault(entry.key, where)
        if errors := [*find_reference_errors(entry.chart, entry.repo, entry.version)]:
            yield from (Problem(f"{where}.{key}", message) for key, message in errors)
        elif first != where:
            message = f"{entry.name} is already used in namespace {entry.namespace} ({first}). Rename or remove one."
            yield Problem(f"{where}.name", message)
        elif isinstance(entry, ReleaseEntry) and entry.namespace in spec.tenant_namespaces:
            message = (
                "is a tenant's namespace. Its users could edit Helm's records, which Fairlead applies as a cluster "
                "admin. Use another namespace, or let the tenant run Helm."
            )
            yield Problem(f"{where}.namespace", message)
        elif path not in files:
            field = f'charts["{entry.key}"]' if isinstance(entry, ReleaseEntry) else f'files["{path}"]'
            message = (
                "the client did not send this chart. Fix any other problems, or upgrade the CLI. "
                f"With the API, set {field}."
            )
            yield Problem(where, message)


def list_chart_notes(spec: ClusterConfig) -> Iterator[str]:
    """Yield notes about the chart entries of a valid spec."""
    entries = (entry for entry in spec.manifests if isinstance(entry, ChartEntry))
    if rendered := [entry.key for entry in entries if entry.namespace not in spec.tenant_namespaces]:
        yield (
            f"Charts in spec.manifests are only rendered, so their hooks and `lookup` do not work as with Helm. Move "
            f"these entries unchanged to spec.charts, which recreates no object: {', '.join(rendered)}."
        )
    if ignored := [entry.key for entry in spec.charts if entry.api_versions]:
        yield f"`apiVersions` has no effect in spec.charts, where Helm reads the cluster's APIs: {', '.join(ignored)}."


def _list_entries(spec: ClusterConfig) -> Iterator[tuple[str, ChartReference, str]]:
    """Yield the location of each entry, the entry, and the key of its file."""
    for index, rendered in enumerate(spec.manifests):
        if isinstance(rendered, ChartEntry):
            yield f"spec.manifests.{index}", rendered, rendered.path
    for index, entry in enumerate(spec.charts):
        yield f"spec.charts.{index}", entry, f"{CHART_FILE_PREFIX}{entry.key}"
