"""The images of the add-ons' pods, for the controller's catalog and for the CLI's bundles and labs."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple


class AddonImage(NamedTuple):
    """An image reference, with the name and the SPDX license of its upstream project."""

    reference: str
    project: str
    license: str = "Apache-2.0"


ADDON_IMAGES: Mapping[str, AddonImage] = {
    "local-path-provisioner": AddonImage("docker.io/rancher/local-path-provisioner:v0.0.37", "Local Path Provisioner"),
    "busybox": AddonImage("docker.io/library/busybox:1.37", "BusyBox", "GPL-2.0-only"),
    "metrics-server": AddonImage("registry.k8s.io/metrics-server/metrics-server:v0.9.0", "metrics-server"),
    "metallb-controller": AddonImage("quay.io/metallb/controller:v0.16.2", "MetalLB"),
    "metallb-speaker": AddonImage("quay.io/metallb/speaker:v0.16.2", "MetalLB"),
    "traefik": AddonImage("docker.io/library/traefik:v3.8.0", "Traefik", "MIT"),
    "gateway-api": AddonImage("fairlead/gateway-api:v1.7.0", "Gateway API and kubectl"),
    "ingress-gate": AddonImage("fairlead/ingress-gate:1", "Fairlead"),
    "acme-issuer": AddonImage("fairlead/acme-issuer:1", "Fairlead"),
}
"""The images by the name of their recipe in deploy/images.

A changed reference requires an edition, and the previous reference in `_IMAGES_BEFORE_EDITION` of the controller's
catalog. Otherwise, a controller upgrade would replace the pods of running clusters.
"""
