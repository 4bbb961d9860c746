"""Finds the credentials that a new project shares with other projects. Messages never contain a value."""

from __future__ import annotations

import base64
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from fairlead_cli.deploy.session import Namespace, Session
from fairlead_cli.deploy.traffic import WITHOUT_RECORDS, list_readable
from fairlead_cli.deploy.translation.arguments import PASSWORD_WORD, SECRET_WORD
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import MANAGED, get_name, get_pod_template
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map

_SECRET_NAME = re.compile(rf"/run/secrets/.*|.*{SECRET_WORD}(_base|_?\d+)?", re.IGNORECASE)
_PUBLIC_NAME = re.compile(
    r".*(\b|_)(sha|sha256|commit|revision|version|digest|public|publishable)(\b|_).*", re.IGNORECASE
)
_SETTING = re.compile(r"|true|false|yes|no|on|off|none|null|\d{1,4}|/[\w./-]*", re.IGNORECASE)
_EMBEDDED = re.compile(
    rf"://[^\s/:@]*:[^\s/@$]+@|PRIVATE KEY-----|(?<![a-z]){PASSWORD_WORD}[\"']?[ \t]*[=:][ \t]*[\"']?"
    r"(?!true|false|null|none)[^\s\"'$<{%]{4}|\b(requirepass|masterauth) \S",
    re.IGNORECASE,
)
_RANDOM = re.compile(r"(?=[a-z]*\d)(?=\d*[a-z])[a-z\d]{20}", re.IGNORECASE)
MAX_TOKEN_LENGTH = 2000


def find_copied_secrets(session: Session, namespace: str, objects: Sequence[Document]) -> list[str]:
    """Return a sentence for each other project that has credentials of this release. A member sees only its tenant."""
    scopes = (Namespace(session.api, name) for name in session.own_namespaces or [""])
    secrets = [item for scope in scopes for item in list_readable(scope, "Secret", f"{MANAGED},{WITHOUT_RECORDS}")]
    return compare_secrets(objects, (item for item in secrets if item["metadata"]["namespace"] != namespace))


def compare_secrets(objects: Sequence[Document], others: Iterable[Document]) -> list[str]:
    """Return a sentence for each namespace whose Secrets have the value of one of a release's credentials. No I/O."""
    paths = dict(_list_file_paths(objects))
    credentials: dict[str, set[str]] = defaultdict(set)
    for secret in (item for item in objects if item["kind"] == "Secret"):
        for key, value in _decode(secret):
            name = paths.get((get_name(secret), key), key)
            if _is_credential(name, value):
                credentials[value].add(name)
    copied: dict[str, set[str]] = defaultdict(set)
    for secret in others:
        for _, value in _decode(secret):
            copied[secret["metadata"]["namespace"]] |= credentials.get(value, set())
    return [
        f"Project {project} has the same {', '.join(sorted(names))}, so this project could change its data. Use other "
        "values, unless both projects need the same access."
        for project, names in sorted(copied.items())
        if names
    ]


def _is_credential(name: str, value: str) -> bool:
    if _EMBEDDED.search(value):
        return True
    if _SETTING.fullmatch(value) or _PUBLIC_NAME.fullmatch(name):
        return False
    is_one_word = len(value) <= MAX_TOKEN_LENGTH and len(value.split()) == 1
    return bool(_SECRET_NAME.fullmatch(name) or (is_one_word and _RANDOM.search(value)))


def _decode(secret: Document) -> Iterator[tuple[str, str]]:
    for key, value in get_map(secret, "data").items():
        yield key, base64.b64decode(value).decode("latin-1").strip()


def _list_file_paths(objects: Iterable[Document]) -> Iterator[tuple[tuple[str, str], str]]:
    """Yield the name and the key of each mounted Secret entry, with its path in the container."""
    for pod in filter(None, (get_field(get_pod_template(item), "spec") for item in objects)):
        mounts = {mount.get("subPath"): mount["mountPath"] for mount in get_list(pod["containers"][0], "volumeMounts")}
        for secret in (get_map(volume, "secret") for volume in get_list(pod, "volumes")):
            for item in get_list(secret, "items"):
                root, slash, rest = item["path"].partition("/")
                yield (secret["secretName"], item["key"]), mounts.get(root, root) + slash + rest
