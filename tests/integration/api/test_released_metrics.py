"""Prometheus metrics keep the names, types and labels of each release."""

from __future__ import annotations

import re
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.doc_pages import ROOT, list_inline_code
from fairlead_testing.released import FairleadRelease, each_release_with
from fairlead_wire.protocol.usage import Disk, Usage

GIB = 2**30
# The nearly full disk raises a concern, so that every metric has a sample.
USAGE = Usage(250, 2 * GIB, (Disk("docker", 16 * GIB, 100 * GIB),), 80 * 2**20, 1500)


@each_release_with("metrics.yaml")
def test_released_metrics_keep_their_type_and_labels(
    release: FairleadRelease, beside: ThreadedServer, fairlead: Run, spec: Path
) -> None:
    beside.agent("lab-1", usage=USAGE)
    assert fairlead("apply", "-f", spec.name).code == 0
    current = {
        sample.name: {"type": family.type, "labels": sorted(sample.labels)}
        for family in text_string_to_metric_families(fairlead("metrics", "show").out)
        for sample in family.samples
    }
    released = release.read_yaml("metrics.yaml")
    assert {name: current.get(name) for name in released} == released


def test_reference_lists_every_exported_metric(beside: ThreadedServer, fairlead: Run) -> None:
    exported = re.findall(r"^# TYPE (fairlead_\w+)", fairlead("metrics", "show").out, re.MULTILINE)
    assert exported
    assert set(exported) <= set(list_inline_code(ROOT / "docs/reference/metrics.md"))
