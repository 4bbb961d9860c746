"""Translates everything that one service mounts: volumes, files, configs, secrets and temporary file systems."""

from __future__ import annotations

import base64
import itertools
import posixpath
import re
from collections.abc import Mapping

from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.inputs import (
    MAX_FILE_BYTES,
    MAX_SEED_BYTES,
    Document,
    LocalFile,
    LocalPath,
    PathKind,
    Project,
)
from fairlead_cli.deploy.translation.locations import PLACEHOLDER, format_path
from fairlead_cli.deploy.translation.objects import HELPER_IMAGE, HELPER_RESOURCES, build_secret, get_name
from fairlead_cli.deploy.translation.process import escape_arguments, format_bytes
from fairlead_cli.deploy.translation.services import Service, ServiceKind
from fairlead_cli.deploy.translation.volumes import DirectoryUse, Volumes, name_directory_volume
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map

_SERVER_PATHS = re.compile(r"/|/(dev|proc|sys|run|var/run|var/log|var/lib/docker|lib/modules)(/.*)?|.*\.sock")
_TIME_ZONE_FILES = ("/etc/localtime", "/etc/timezone")
_TMPFS_SIZE = re.compile(r"size=([0-9]{1,15})([kmg]?)", re.IGNORECASE)
_FILES = "files"
_SEED_SCRIPT = """\
set -e
while [ $# -gt 0 ]; do
  marker=$2/.fairlead-incomplete
  is_empty=true
  for entry in "$2"/* "$2"/.[!.]* "$2"/..?*; do
    if { [ -e "$entry" ] || [ -L "$entry" ]; } && [ "$entry" != "$2/lost+found" ]; then is_empty=false; break; fi
  done
  if [ -e "$1" ] && { $is_empty || [ -e "$marker" ]; }; then
    : >"$marker"
    if [ -d "$1" ]; then cp -a "$1/." "$2/"; else tar -xzf "$1" --numeric-owner -C "$2"; fi
    rm "$marker"
  fi
  shift 2
done
"""
"""Fills each empty volume from a directory or an archive. With the marker, the next start repeats a partial copy."""


class Mounts:
    """Collects the mounts of one service.

    `volumes` and `mounts` are the fields of the pod and its container. `written_claims` has the persistent volumes
    to which the service can write.
    """

    def __init__(self, project: Project, service: Service, volumes: Volumes, findings: Findings) -> None:
        self._project = project
        self._service = service
        self._persistent = volumes
        self._findings = findings
        self._volumes: dict[str, Document] = {}
        self._mounts: dict[str, Document] = {}
        self._files: dict[str, tuple[LocalFile, int]] = {}
        self._seeded: dict[str, str] = {}
        self._unmounted: set[str] = set()
        self._numbers = itertools.count()
        self.written_claims: set[str] = set()
        self._add_all()

    def _add_all(self) -> None:
        spec = self._service.spec
        adders = {"volume": self._add_volume, "bind": self._add_bind, "tmpfs": self._add_tmpfs}
        for entry in get_list(spec, "volumes"):
            if add := adders.get(entry.get("type")):
                add(entry)
        for text in get_list(spec, "tmpfs"):
            self._add_short_tmpfs(text)
        if spec.get("shm_size"):
            self._add_tmpfs({"target": "/dev/shm", "tmpfs": {"size": spec["shm_size"]}})  # noqa: S108
        for section in ("configs", "secrets"):
            for entry in get_list(spec, section):
                self._add_config(section, entry)
        for target in map(_normalize_target, get_map(self._service.image.config, "Volumes")):
            if target not in self._mounts and target not in self._unmounted:
                self._add_volume({"target": target})

    def _mount(self, volume: str, target: str, is_read_only: object = False, sub_path: str = "") -> None:
        mount: Document = {"name": volume, "mountPath": _normalize_target(target)}
        if is_read_only:
            mount["readOnly"] = True
        if sub_path:
            mount["subPath"] = sub_path
        self._mounts[mount["mountPath"]] = mount

    def _mount_claim(self, claim: str, entry: Document, sub_path: str) -> None:
        self._volumes[f"volume-{claim}"] = {"persistentVolumeClaim": {"claimName": claim}}
        self._mount(f"volume-{claim}", entry["target"], entry.get("read_only"), sub_path)
        if not entry.get("read_only"):
            self.written_claims.add(claim)

    def _add_volume(self, entry: Document) -> None:
        service = self._service
        target = _normalize_target(entry["target"])
        if source := entry.get("source"):
            claim = self._persistent.add_named(source)
        elif service.kind is not ServiceKind.SERVER:  # Each run starts with the image's files.
            return
        else:
            claim = self._persistent.add_anonymous(service.name, target)
            alternative = "If it has no data, mount it as `tmpfs`, or remove it from `volumes` or the Dockerfile."
            if service.replicas > 1:
                message = f"The replicas would share the anonymous volume at {target}. {alternative}"
                self._findings.refuse(service.format_key("volumes"), message)
            self._findings.add_note("anonymous-volume", service.name, f"{target} is the volume {claim}. {alternative}")
        sub_path = get_field(entry, "volume", "subpath") or ""
        self._mount_claim(claim, entry, sub_path)
        if not sub_path and not get_field(entry, "volume", "nocopy"):
            self._seeded[claim] = target

    def _add_short_tmpfs(self, text: str) -> None:
        target, _, options = text.partition(":")
        size = _TMPFS_SIZE.search(options)
        size_bytes = int(size[1]) * 1024 ** " kmg".index(size[2].lower() or " ") if size else 0
        self._add_tmpfs({"target": target, "tmpfs": {"size": size_bytes}})
        if ignored := [item for item in options.split(",") if item and not _TMPFS_SIZE.fullmatch(item)]:
            message = f"The `tmpfs` options {', '.join(ignored)} have no effect. All users can write there."
            self._findings.add_note("no-effect", self._service.name, message)

    def _add_tmpfs(self, entry: Document) -> None:
        name = f"tmpfs-{next(self._numbers)}"
        size = int(get_field(entry, "tmpfs", "size") or 0)
        self._volumes[name] = {"emptyDir": {"medium": "Memory"} | ({"sizeLimit": format_bytes(size)} if size else {})}
        self._mount(name, entry["target"], entry.get("read_only"))

    def _add_bind(self, entry: Document) -> None:
        source = entry["source"]
        shown = format_path(self._project, source)
        local = self._project.paths.get(source) or LocalPath(PathKind.MISSING)
        use = self._persistent.get_directory_use(source)
        if use is DirectoryUse.IMAGE:
            self._unmounted.add(_normalize_target(entry["target"]))
        elif use is DirectoryUse.VOLUME and local.kind is not PathKind.FILE:
            claim, sub_path = self._persistent.add_directory(source)
            self._mount_claim(claim, entry, sub_path)
        elif use is DirectoryUse.VOLUME and not entry.get("read_only"):
            message = f"{shown} is a file, and only a directory can be a volume. Mount its directory, or add `:ro`."
            self._findings.refuse(self._service.format_key("volumes"), message)
        elif source in _TIME_ZONE_FILES:
            self._findings.add_note("no-effect", self._service.name, f"{source} is not mounted. Set the variable TZ.")
        elif _is_server_path(shown) or local.kind is PathKind.SPECIAL:
            message = f"Services cannot mount {shown} of their server. Remove the mount, or use a Kubernetes manifest."
            self._findings.refuse(self._service.format_key("volumes"), message)
        elif use is DirectoryUse.FILES or local.kind is PathKind.FILE or self._is_only_read(source, local):
            self._add_copy(entry, shown, local)
        else:
            self._findings.refuse(f"x-fairlead.directories.{shown}", self._describe_choices(shown, local))

    def _add_copy(self, entry: Document, shown: str, local: LocalPath) -> None:
        key = self._service.format_key("volumes")
        if not self._check_copy(entry["source"], local):
            return
        if not entry.get("read_only") and self._persistent.get_directory_use(entry["source"]) is DirectoryUse.FILES:
            self._findings.add_note("read-only-copy", self._service.name, f"Its copy of {shown} is read-only.")
        elif not entry.get("read_only"):
            self._findings.refuse(
                key,
                f"Change the mount to `{shown}:{entry['target']}:ro`, because the service gets a read-only copy. "
                "If the service writes to the file, as to a database, mount a volume at its directory instead.",
            )
        self._add_files(key, shown, local, entry["target"])

    def _check_copy(self, source: str, local: LocalPath) -> bool:
        """Return whether a path can be copied. An outside path and a directory with private files require an entry."""
        if self._persistent.get_directory_use(source) is DirectoryUse.FILES:
            if local.outside:
                message = f"It gets a copy of {local.outside} from this machine, which is outside the project."
                self._findings.add_note("outside-project", self._service.name, message)
            return True
        if local.outside:
            cause = f"{local.outside}, which is outside the project"
            alternative = "move it into the project"
        elif private := self._list_private_files(source, local):
            cause = f"a directory that contains {', '.join(private)}"
            alternative = "mount a subdirectory with only the files that the service needs"
        else:
            return True
        shown = format_path(self._project, source)
        self._findings.refuse(
            f"x-fairlead.directories.{shown}",
            f"Service {self._service.name} mounts {cause}. To upload it from each machine that deploys, add "
            f"`{shown}: files` to this top-level key. Otherwise, {alternative}.",
        )
        return False

    def _list_private_files(self, source: str, local: LocalPath) -> list[str]:
        """Return the project's env files and `.git` in a directory, which a web server would publish."""
        names = [name for name in local.files if name and posixpath.join(source, name) in self._project.env_files]
        return [*names, ".git"] if any(".git" in name.split("/") for name in local.files) else names

    def _is_only_read(self, source: str, local: LocalPath) -> bool:
        """Return whether a directory has files that can be copied, and no service can write in it."""
        entries = (entry for spec in self._project.services.values() for entry in get_list(spec, "volumes"))
        written = (f"{item['source']}/" for item in entries if item.get("type") == "bind" and not item.get("read_only"))
        is_written = any(path.startswith(f"{source}/") or f"{source}/".startswith(path) for path in written)
        has_files = any(not name.endswith(f"/{PLACEHOLDER}") for name in local.files)
        return has_files and not local.failure and not is_written

    def _describe_choices(self, shown: str, local: LocalPath) -> str:
        state = (
            "does not exist here. If it is a file, create it instead"
            if local.kind is PathKind.MISSING
            else "is a directory"
        )
        return (
            f"Service {self._service.name} mounts {shown}, which {state}. Set this top-level key to `volume` if it "
            f"contains data (the volume {name_directory_volume(shown)}), to `files` for a read-only copy from this "
            "machine, or to `image` if the image has the files."
        )

    def _add_config(self, section: str, entry: Document) -> None:
        name = entry["source"]
        definition = get_map(self._project.document, section, name)
        if definition.get("external"):  # The table of keys refuses it.
            return
        source = definition.get("file") or f"the variable {definition.get('environment')}"
        text = definition.get("content", self._project.variables.get(definition.get("environment", "")))
        if not definition.keys() & {"file", "environment", "content"}:  # Compose omits an empty `content`.
            text = ""
        local = self._project.paths.get(source) or LocalPath(PathKind.MISSING)
        if text is not None:
            local = LocalPath(PathKind.FILE, {"": LocalFile(text.encode())})
        elif not self._check_copy(source, local):
            return
        target = posixpath.join("/run/secrets" if section == "secrets" else "/", entry.get("target") or name)
        mode = entry.get("mode") or 0
        mode = int(mode, 8) if isinstance(mode, str) else mode
        # Root owns the file, so other users need the permissions that Compose would give to the owner.
        is_executable = mode & 0o111
        if mode not in (0, 0o444, 0o555):
            message = f"All users can read {target}, and none can write it. `mode` only makes it executable."
            self._findings.add_note("no-effect", self._service.name, message)
        self._add_files(f"{section}.{name}", source, local, target, 0o555 if is_executable else 0o444)

    def _add_files(self, key: str, shown: str, local: LocalPath, target: str, mode: int = 0o644) -> None:
        if local.failure or local.kind not in (PathKind.FILE, PathKind.DIRECTORY):
            cause = local.failure or "it does not exist"
            self._findings.refuse(key, f"Cannot copy {shown}: {cause}. Correct that, or add the files to the image.")
            return
        root = f"mount-{next(self._numbers)}"
        for relative, file in local.files.items():
            self._files[f"{root}/{relative}".rstrip("/")] = (file, (mode | 0o111) if file.is_executable else mode)
        if local.files:
            self._mount(_FILES, target, True, root)
        else:
            self._volumes[root] = {"emptyDir": {}}
            self._mount(root, target, True)

    def build(self, namespace: str, salt: str, container: Document) -> tuple[Document, list[Document]]:
        """Return the fields of the pod with this main container, and the Secret with the files if there are any."""
        init_containers = [self._build_seeding(container)] if self._seeded else []
        volumes = dict(self._volumes)
        secrets = []
        if self._files:
            contents = {f"file-{index}": file.content for index, (file, _) in enumerate(self._files.values())}
            secrets.append(build_secret(namespace, self._service.object_name, _FILES, contents, salt))
            items = [
                {"key": key, "path": path, "mode": mode}
                for key, (path, (_, mode)) in zip(contents, self._files.items(), strict=True)
            ]
            volumes[_FILES] = {"secret": {"secretName": get_name(secrets[0]), "items": items}}
            if sum(map(len, contents.values())) > MAX_FILE_BYTES:
                message = f"Its files exceed {MAX_FILE_BYTES // 1024} KiB in total. Add them to the image."
                self._findings.refuse(self._service.format_key("volumes"), message)
        # A runtime mounts in this order, so a directory must precede the mounts inside it.
        mounts = [self._mounts[target] for target in sorted(self._mounts)]
        fields = {
            "initContainers": init_containers,
            "containers": [{**container, "volumeMounts": mounts} if mounts else container],
            "volumes": [{"name": name, **source} for name, source in volumes.items()],
        }
        return {key: value for key, value in fields.items() if value}, secrets

    def _build_seeding(self, container: Mapping[str, object]) -> Document:
        """Return the init container that gives each empty volume the image's files and owner, as Docker does."""
        image = self._service.image
        arguments: list[str] = []
        mounts: list[Document] = []
        for claim, target in self._seeded.items():
            arguments += (target if image.has_shell else self._add_seed(claim, target), f"/.fairlead/{claim}")
            mounts.append({"name": f"volume-{claim}", "mountPath": f"/.fairlead/{claim}"})
        if not image.has_shell and self._files:
            mounts.append({"name": _FILES, "mountPath": "/.seeds", "readOnly": True})
        return {
            "name": "fill-new-volumes",
            "image": container["image"] if image.has_shell else HELPER_IMAGE,
            "imagePullPolicy": "IfNotPresent",
            "command": escape_arguments(["/bin/sh", "-c", _SEED_SCRIPT, "sh", *arguments]),
            "securityContext": {"runAsUser": 0, "runAsGroup": 0},
            "resources": HELPER_RESOURCES,
            "volumeMounts": mounts,
        }

    def _add_seed(self, claim: str, target: str) -> str:
        """Add the archive of a directory in an image that cannot copy it, and return the archive's path."""
        seed = self._service.image.seeds.get(target)
        if seed is None:
            self._findings.refuse(
                self._service.format_key("volumes"),
                f"The image has no shell, and over {MAX_SEED_BYTES // 1024} KiB in {target}. Set `volume.nocopy`, and "
                "fill the volume with `fairlead app copy`.",
            )
        elif seed:
            self._files[f"seed-{claim}"] = (LocalFile(base64.b64decode(seed)), 0o400)
        return f"/.seeds/seed-{claim}"


def _is_server_path(path: str) -> bool:
    """Return whether a mounted path is a part of the server's system, which a copy from this machine cannot replace."""
    return _SERVER_PATHS.fullmatch(path) is not None


def list_volume_targets(spec: Document, image_config: Document) -> list[str]:
    """Return the directories of a service's image from which a new volume can get its files."""
    declared = (entry["target"] for entry in get_list(spec, "volumes") if entry.get("type") == "volume")
    return [_normalize_target(target) for target in (*declared, *get_map(image_config, "Volumes"))]


def _normalize_target(target: str) -> str:
    return posixpath.normpath("/" + target.lstrip("/"))
