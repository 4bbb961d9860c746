"""A model of the API server and the PersistentVolume controller, for one namespace."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import Any

from fairlead_controller.model.backups.volumes import Volume
from fairlead_controller.volumes.cluster.objects import build_claim, build_volume

CLAIM, VOLUME_NAME = "default/data", "pvc-00000000-0000-4000-8000-000000000001"
LOG_CLAIM, LOG_NAME = "default/log", "pvc-00000000-0000-4000-8000-000000000002"
VOLUMES, CLAIMS, PODS = "persistentvolumes", "persistentvolumeclaims", "pods"


@dataclass
class FakeKubernetes:
    """`objects` has the objects by resource and name. `denies_volumes` acts like an admission policy."""

    objects: dict[str, dict[str, Any]] = field(default_factory=lambda: {VOLUMES: {}, CLAIMS: {}, PODS: {}})
    denies_volumes: bool = False
    _uid: int = 0

    def provision(self, node: str, path: str) -> None:
        """Create a bound claim. Without a node, its volume is shared."""
        source = {"local": {}} if node else {"hostPath": {"type": "Directory"}}
        spec = {**source, "accessModes": ["ReadWriteOnce"], "persistentVolumeReclaimPolicy": "Delete"}
        manifest = json.dumps({"metadata": {"annotations": {}}, "spec": spec})
        name, namespace, claim = path.rpartition("/")[2].split("_")
        volume = Volume(f"{namespace}/{claim}", name, node, path, "1Gi", manifest=manifest)
        self.create(VOLUMES, build_volume(volume, self.create(CLAIMS, build_claim(volume))))

    def create(self, resource: str, item: Any) -> Any:
        self._uid += 1
        item["metadata"] |= {"uid": str(self._uid), "creationTimestamp": "2020-01-01T00:00:00Z"}
        self.objects[resource][item["metadata"]["name"]] = item
        return item

    def respond(self, method: str, target: str, body: Any) -> tuple[int, Any]:
        """Return the status and body of a response. A deleted object stays until its finalizers or processes end."""
        path, _, dry_run = target.partition("?")
        resource, _, name = path.removeprefix("/api/v1/").removeprefix("namespaces/default/").partition("/")
        if method == "POST":
            if resource == VOLUMES and self.denies_volumes:
                return 403, {}
            if body["metadata"]["name"] in self.objects[resource]:
                return 409, {}
            return 201, body if dry_run else self.create(resource, body)
        if (item := self.objects[resource].get(name)) is None:
            return 404, {}
        if method == "DELETE":
            if body and body["preconditions"]["uid"] != item["metadata"]["uid"]:
                return 409, {}
            item["metadata"]["deletionTimestamp"] = "now"
            if body and body.get("gracePeriodSeconds") == 0:
                del self.objects[resource][name]
        elif method == "PATCH" and "deletionTimestamp" in item["metadata"]:
            del self.objects[resource][name]
        elif method == "PATCH":
            merged = item["metadata"].get("annotations", {}) | body["metadata"].get("annotations", {})
            item["metadata"]["annotations"] = {key: value for key, value in merged.items() if value is not None}
        return 200, item

    def bind_claims(self) -> None:
        """Update each claim's phase. As in Kubernetes, a Lost claim accepts only a volume that has its UID."""
        for claim in self.objects[CLAIMS].values():
            volume, uid = self.objects[VOLUMES].get(claim["spec"]["volumeName"]), claim["metadata"]["uid"]
            if volume and "status" not in claim:
                volume["spec"]["claimRef"]["uid"] = uid
            claim["status"] = {"phase": "Bound" if volume and volume["spec"]["claimRef"]["uid"] == uid else "Lost"}
