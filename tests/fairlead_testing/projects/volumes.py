"""The controller's volume service for a `Cluster`. A volume's data is its list in `Cluster.contents`."""

import copy
from dataclasses import replace
from uuid import uuid4

from fairlead.api.v1 import volumes_pb2
from fairlead_cli.deploy import copies
from fairlead_controller.model.backups.volumes import Volume
from fairlead_wire.errors import Refused
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field
from fairlead_wire.protocol.projects import LOST_NODE_ANNOTATION, MARK_ANNOTATION, RESTORED_ANNOTATION

CLAIM = "PersistentVolumeClaim"


class VolumeService:
    """`error` refuses each copy. `instants` has the requests of the copies, oldest first."""

    def __init__(self, cluster, monkeypatch, project):
        self.cluster = cluster
        self.project = project
        self.error = None
        self.instants = []
        self._volumes = {}
        self._saved = {}
        self._previous = {}
        monkeypatch.setattr(copies, "send_request", self._respond)
        monkeypatch.setattr(copies, "follow_operations", lambda _, __, operations, **___: list(operations))
        monkeypatch.setattr(copies, "read_volumes", lambda _: list(self._volumes.values()))

    def create_copy(self, purpose="scheduled", release=0):
        """Copy the bound claims, and return their operations."""
        self.instants.append((purpose, release))
        instant = f"{len(self.instants):04}"
        operations = []
        for name, claim in self.cluster.objects[CLAIM].items():
            if get_field(claim, "spec", "volumeName"):
                key = f"{self.project}/{name}"
                backup = volumes_pb2.VolumeBackup(id=instant + name, instant=instant, purpose=purpose, release=release)
                backup.create_time.FromSeconds(int(self.cluster.now))
                self._saved[backup.id] = self._read(name)
                self._volumes.setdefault(name, volumes_pb2.Volume(claim=key, project=self.project)).copies.append(
                    backup
                )
                operations.append(volumes_pb2.VolumeOperation(claim=key, action="backup", backup=backup))
        return operations

    def lose_server(self, instant):
        """Replace all data with a copy, as `fairlead restore --lost` does. The pods restart by themselves."""
        for name in self._volumes:
            self._install(name, self._saved[instant + name])
            self.cluster.objects[CLAIM][name]["metadata"]["annotations"][LOST_NODE_ANNOTATION] = "node-1"
        self.cluster.objects["Pod"].clear()
        self.cluster.run_for(1)

    def _read(self, name):
        annotations = tuple(get_annotations(self.cluster.objects[CLAIM][name]).items())
        mark = replace(Volume(name, "", "", ""), annotations=annotations).mark
        return mark, copy.copy(self.cluster.contents[name]), copy.copy(self.cluster.data_images[name])

    def _install(self, name, state):
        mark, self.cluster.contents[name], self.cluster.data_images[name] = copy.deepcopy(state)
        annotations = {MARK_ANNOTATION: mark, RESTORED_ANNOTATION: uuid4().hex}
        self.cluster.objects[CLAIM][name]["metadata"]["annotations"] = annotations

    def _respond(self, _, request):
        self.cluster.count_write(is_dry_run=request.validate_only)
        if isinstance(request, volumes_pb2.BackUpVolumesRequest):
            if self.error:
                raise Refused(self.error)
            operations = self.create_copy(request.purpose, request.release)
        elif isinstance(request, volumes_pb2.UndoVolumeRequest):
            operations = self._replace("undo", {name: ("", state) for name, state in self._previous.items()}, request)
        else:
            chosen = {key.partition("/")[2]: (value, self._saved[value]) for key, value in request.backup_ids.items()}
            operations = self._replace("restore", chosen, request)
        return volumes_pb2.RestoreVolumeResponse(change={"operations": operations})

    def _replace(self, action, chosen, request):
        operations = []
        for name, (backup_id, state) in chosen.items():
            volume = self._volumes[name]
            backup = next((item for item in volume.copies if item.id == backup_id), None)
            operation = volumes_pb2.VolumeOperation(
                claim=volume.claim, action=action, backup=backup, data_mark=state[0], keeps_previous=True
            )
            operations.append(operation)
            if not request.validate_only:
                assert not any(
                    get_field(pod, "status", "phase") == "Running" for pod in self.cluster.objects["Pod"].values()
                )
                self._previous[name] = self._read(name)
                self._install(name, state)
                volume.operations.append(operation)
        return operations
