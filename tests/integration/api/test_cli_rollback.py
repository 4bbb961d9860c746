"""`fairlead rollout history` and `fairlead rollout undo`, over real gRPC with fake agents."""

from __future__ import annotations

import io
import json
from pathlib import Path

import pytest

from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import SPEC, ZONE, Run

APPLY, UNDO, HISTORY = ("apply", "-f", "cluster.yaml"), ("rollout", "undo", "lab"), ("rollout", "history", "lab")
CLAIM = """\
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: shop, annotations: {fairlead.dev/prune: "true"}}
"""


def test_undo_restores_the_files_after_a_prompt_that_names_the_deleted_data(
    beside: ThreadedServer, fairlead: Run, cluster: str, spec: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fairlead(*UNDO, "--yes").expect_error("only one revision")
    spec.write_text(f"{SPEC}  manifests: [own.yaml]\n")
    (spec.parent / "own.yaml").write_text(CLAIM)
    (spec.parent / "zones/example.internal.zone").write_text(ZONE.replace("192.0.2.80", "192.0.2.81"))
    assert fairlead(*APPLY).code == 0

    document = json.loads(fairlead(*UNDO, "--dry-run", "-o", "json").out)
    assert (document["preview"]["target_revision"], document["operation"]) == (1, None)
    monkeypatch.setattr("sys.stdin", io.StringIO("n\n"))
    declined = fairlead(*UNDO)
    declined.expect_error("not confirmed")
    assert "--yes" not in declined.err
    fairlead(*UNDO).expect_error("--to 1 --yes")  # the input has ended, as in a script
    assert "persistentvolumeclaim/shop/data" in declined.err.partition("can lose data or a protection")[2]

    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    assert fairlead(*UNDO).code == 0
    first, second, third = (beside.store(lambda store, n=n: store.clusters.get("lab", n)) for n in (1, 2, 3))
    assert (third.spec, third.files) == (first.spec, first.files) != (second.spec, second.files)
    assert json.loads(fairlead(*UNDO, "--to", "1", "-o", "json").out)["operation"]["revision"] == 3

    revisions = json.loads(fairlead(*HISTORY, "-o", "json").out)
    assert [(item["number"], item["result"]) for item in revisions] == [(number, "succeeded") for number in (3, 2, 1)]
    assert "v1.37.2" in fairlead(*HISTORY).out
    assert fairlead(*HISTORY, "--revision", "1").out.endswith(SPEC)
    fairlead(*UNDO, "--to", "3").expect_error("fairlead rollout history lab")
