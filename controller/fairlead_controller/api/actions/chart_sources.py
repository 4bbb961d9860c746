"""Converts the `charts` field of a request to the files that the spec parser reads."""

from __future__ import annotations

from fairlead.api.v1 import clusters_pb2
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.kubernetes.helm_releases import CHART_FILE_PREFIX, encode_chart_upload
from fairlead_wire.reasons import Reason


def move_charts_to_files(message: clusters_pb2.ClusterSource) -> clusters_pb2.ClusterSource:
    """Return an equivalent source that has its charts in `files`. Raises `Invalid` if a chart is in both fields."""
    if not message.charts:
        return message
    moved = clusters_pb2.ClusterSource(spec_yaml=message.spec_yaml, files=message.files, file_name=message.file_name)
    for key, chart in sorted(message.charts.items()):
        path = f"{CHART_FILE_PREFIX}{key}"
        if path in message.files:
            raise Invalid(f"The request has the chart {key} in both `charts` and `files`.", "Send it only in `charts`.")
        moved.files[path] = encode_chart_upload(chart.archive, chart.values_yaml)
    return moved


def require_chart_values(spec: ClusterConfig, message: clusters_pb2.ClusterSource) -> None:
    """Raise `Invalid` unless each chart has one text per values file. Otherwise Helm would silently use defaults."""
    problems = []
    for index, entry in enumerate(spec.charts):
        chart = message.charts.get(entry.key)
        if chart is not None and len(chart.values_yaml) != len(entry.values_files):
            counts = f"has length {len(entry.values_files)}, but `values_yaml` has length {len(chart.values_yaml)}."
            problems.append(Problem(f"spec.charts.{index}.valuesFiles", counts))
    if problems:
        raise Invalid(
            "The Helm values in the request do not match the spec.",
            "Send the text of each file in `valuesFiles` as `values_yaml`, in the same order.",
            problems,
            Reason.SPEC_INVALID,
        )
