"""A revision's charts keep their images, even if Helm has not installed them."""

from __future__ import annotations

import base64
import io
import tarfile
from dataclasses import replace

import pytest

from fairlead_controller.spec.named_images import find_named_images
from fairlead_testing.planner.world import build_cluster
from fairlead_wire.kubernetes.helm_releases import Chart, encode_fields

WEB = "lab.fairlead.internal/shop/web"
VALUES = b"registry: lab.fairlead.internal\nrepository: shop/web\n"


def pack(files: dict[str, bytes]) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(f"app/{name}")
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    return packed.getvalue()


@pytest.mark.parametrize(
    ("files", "values"),
    [
        ({"values.yaml": VALUES, "Chart.yaml": b"appVersion: 1.5"}, ()),
        ({"values.yaml": VALUES}, ("tag: v1.5",)),
        ({"charts/a.tgz": b"damaged", "charts/web.tgz": pack({"values.yaml": VALUES})}, ("web: {tag: v1.5}",)),
    ],
    ids=["app-version", "values-file", "dependency"],
)
def test_chart_names_an_image_in_parts(files: dict[str, bytes], values: tuple[str, ...]) -> None:
    chart = Chart(base64.b64encode(pack(files)).decode(), values)
    revision = replace(build_cluster(), files={"chart:apps/web": encode_fields(chart)})
    names = {f"{WEB}:v1.5", f"{WEB}:v1.6", "lab.fairlead.internal/blog/web:v1.5"}
    assert list(find_named_images([revision], names)) == [f"{WEB}:v1.5"]
