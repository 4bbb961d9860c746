"""Translates the settings of a service's process: its command, variables, user, privileges and resources."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.inputs import MAX_FILE_BYTES, Document, Target
from fairlead_cli.deploy.translation.objects import build_secret, compute_hash, get_name
from fairlead_cli.deploy.translation.services import Service
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map

MEBIBYTE = 2**20
DEFAULT_MILLICORES = 20
DEFAULT_MEMORY_REQUEST_BYTES = 64 * MEBIBYTE
MAX_DEFAULT_MEMORY_LIMIT_BYTES = 1024 * MEBIBYTE
MEMORY_QUOTA_PARTS = 8
"""A tenant's default limit is too low for many databases. A fixed part of the quota stays when a service is added."""
MAX_ID = 2**31 - 1
_SECRET_KEY = re.compile(r"(?!\.\.?$|\.\.)[\w.-]{1,253}", re.ASCII)
_VARIABLE_NAME = re.compile(r"[ -<>-~]+")
_COPIED_KEYS = {"working_dir": "workingDir", "tty": "tty", "stdin_open": "stdin"}


def escape_arguments(arguments: Iterable[str]) -> list[str]:
    """Return arguments in which Kubernetes expands nothing. It would replace `$(NAME)`, and `$$` with `$`."""
    return [argument.replace("$", "$$") for argument in arguments]


def build_command(service: Service, findings: Findings) -> Document:
    """Return the fields of a container that start its process."""
    fields = {name: service.spec[key] for key, name in _COPIED_KEYS.items() if service.spec.get(key)}
    entrypoint = service.spec.get("entrypoint")
    arguments = get_list(service.spec, "command")
    if entrypoint in ([], [""]):  # Kubernetes cannot remove an entrypoint, so the command replaces it.
        entrypoint = arguments or get_list(service.image.config, "Cmd")
        arguments = []
        if not entrypoint and service.image.key:
            findings.refuse(service.format_key("entrypoint"), "The service has nothing to run. Set `command`.")
        elif not entrypoint:
            findings.add_note(
                "image-unknown", service.name, "`entrypoint` is omitted, because the image's command is unknown."
            )
    parts = {"command": entrypoint, "args": arguments}
    return fields | {name: escape_arguments(value) for name, value in parts.items() if value}


def build_environment(
    namespace: str, service: Service, salt: str, findings: Findings
) -> tuple[Document, list[Document]]:
    """Return the fields of a container that set its variables, and the Secrets with their values."""
    variables = service.environment
    for name in variables:
        if not _VARIABLE_NAME.fullmatch(name):
            findings.refuse(service.format_key("environment"), f"The name {name!r} is not printable ASCII. Change it.")
    if sum(len(value.encode()) for value in variables.values()) > MAX_FILE_BYTES:
        message = f"Its variables exceed {MAX_FILE_BYTES // 1024} KiB in total. Add that data to the image."
        findings.refuse(service.format_key("environment"), message)
    fields: Document = {}
    secrets = []
    ordinary = {name: value.encode() for name, value in variables.items() if _SECRET_KEY.fullmatch(name)}
    if ordinary:
        secrets.append(build_secret(namespace, service.object_name, "env", ordinary, salt))
        fields["envFrom"] = [{"secretRef": {"name": get_name(secrets[-1])}}]
    if keys := {name: compute_hash(name) for name in variables if name not in ordinary}:
        contents = {key: variables[name].encode() for name, key in keys.items()}
        secrets.append(build_secret(namespace, service.object_name, "env", contents, salt))
        fields["env"] = [
            {"name": name, "valueFrom": {"secretKeyRef": {"name": get_name(secrets[-1]), "key": key}}}
            for name, key in keys.items()
        ]
    return fields, secrets


def build_security_context(service: Service, findings: Findings) -> Document:
    """Return a container's user and privileges."""
    spec = service.spec
    context = _resolve_user(service, findings)
    changes = {"add": get_list(spec, "cap_add"), "drop": get_list(spec, "cap_drop")}
    capabilities = {key: [name.upper().removeprefix("CAP_") for name in names] for key, names in changes.items()}
    if any(capabilities.values()):
        context["capabilities"] = {key: names for key, names in capabilities.items() if names}
    if spec.get("read_only"):
        context["readOnlyRootFilesystem"] = True
    if any(re.fullmatch("no-new-privileges([:=]true)?", option) for option in get_list(spec, "security_opt")):
        context["allowPrivilegeEscalation"] = False
    return context


def _resolve_user(service: Service, findings: Findings) -> Document:
    """Return the numeric IDs for `user`, because Kubernetes accepts no names."""
    user, _, group = str(service.spec.get("user") or "").partition(":")
    accounts = {"root": [0, 0], **service.image.users}
    ids = {}
    if user:
        user_ids = {name: account[0] for name, account in accounts.items()}
        ids["runAsUser"] = _resolve_id(service, "user", user, user_ids, findings)
    if group:
        ids["runAsGroup"] = _resolve_id(service, "user", group, service.image.groups, findings)
    elif user in accounts:
        ids["runAsGroup"] = accounts[user][1]
    return {key: number for key, number in ids.items() if number is not None}


def resolve_added_groups(service: Service, findings: Findings) -> list[int]:
    """Return the IDs of the groups in `group_add`."""
    names = map(str, get_list(service.spec, "group_add"))
    ids = (_resolve_id(service, "group_add", name, service.image.groups, findings) for name in names)
    return [number for number in ids if number is not None]


def _resolve_id(service: Service, key: str, name: str, ids: Mapping[str, int], findings: Findings) -> int | None:
    if re.fullmatch("[0-9]{1,20}", name):
        if int(name) > MAX_ID:
            findings.refuse(service.format_key(key), f"Kubernetes rejects the ID {name}. Use one up to {MAX_ID}.")
        return int(name)
    if name == "root" or name in ids:
        return ids.get(name, 0)
    if service.image.key:
        findings.refuse(service.format_key(key), f"The image has no user or group {name!r}. Use a numeric ID.")
    else:
        findings.add_note("image-unknown", service.name, f"`{key}` is omitted, because the ID of {name} is unknown.")
    return None


def build_resources(service: Service, target: Target, findings: Findings) -> Document:
    """Return a container's requests and limits. Without a request, Kubernetes would reserve the whole limit."""
    own_limits = get_map(service.spec, "deploy", "resources", "limits")
    reserved = get_map(service.spec, "deploy", "resources", "reservations")
    memory_limit = max(0, int(own_limits.get("memory") or service.spec.get("mem_limit") or 0))
    memory = int(reserved.get("memory") or service.spec.get("mem_reservation") or DEFAULT_MEMORY_REQUEST_BYTES)
    cpu_limit = _to_millicores(own_limits.get("cpus") or service.spec.get("cpus"))
    millicores = _to_millicores(get_field(reserved, "cpus")) or DEFAULT_MILLICORES
    memory_limit = memory_limit or _choose_memory_limit(service, memory, target, findings)
    requests = {
        "cpu": f"{min(millicores, cpu_limit or millicores)}m",
        "memory": format_bytes(min(memory, memory_limit or memory)),
    }
    limits = {"cpu": f"{cpu_limit}m"} if cpu_limit else {}
    if memory_limit:
        limits["memory"] = format_bytes(memory_limit)
    return {"requests": requests, "limits": limits} if limits else {"requests": requests}


def _choose_memory_limit(service: Service, request: int, target: Target, findings: Findings) -> int:
    """Return the memory limit for a service without one, or 0 if it needs none or the namespace's default suffices."""
    if not target.memory_quota_bytes:
        return 0
    part = min(target.memory_quota_bytes // MEMORY_QUOTA_PARTS, MAX_DEFAULT_MEMORY_LIMIT_BYTES)
    limit = max(part, request, target.default_memory_bytes)
    message = f"The quota requires a memory limit, which is {format_bytes(limit)}. `mem_limit` changes it."
    findings.add_note("default-memory-limit", service.name, message)
    return 0 if limit == target.default_memory_bytes else limit


def _to_millicores(cpus: float | str | None) -> int:
    return max(0, round(float(cpus or 0) * 1000))


def format_bytes(count: int) -> str:
    """Return a number of bytes as a Kubernetes quantity, rounded up to mebibytes."""
    mebibytes = -(-count // MEBIBYTE)
    return f"{mebibytes}Mi" if mebibytes % 1024 else f"{mebibytes // 1024}Gi"
