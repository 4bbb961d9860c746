"""People's manifests: from files as they were saved to lists of objects in JSON, or to what is wrong with them."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

from fairlead_controller.model.cluster_spec import DOMAIN, NAME
from fairlead_controller.plan.kinds import DEFINITION, Document, find_definitions, to_object
from fairlead_controller.spec.lines import UnfitError
from fairlead_controller.spec.manifest_yaml import read_documents
from fairlead_controller.spec.parse import NEXT_STEP
from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.manifest_paths import LARGEST_SOURCE
from fairlead_wire.reasons import Reason
from fairlead_wire.task import canonical_json

MOST_OBJECTS = 2000
_FIELDS = {
    "apiVersion": r"([a-z0-9][a-z0-9.-]*/)?v[a-z0-9]+",
    "kind": r"[A-Z][A-Za-z0-9]*",
    "metadata.name": r"(?!\.\.?$)[^/%\s]{1,253}",
}
_OF_DEFINITIONS = {
    "spec.group": DOMAIN,
    "spec.names.kind": r"\w+",
    "spec.names.plural": NAME,
    "spec.scope": "Namespaced|Cluster",
}
_OF_APISERVER = ("uid", "resourceVersion", "generation", "creationTimestamp", "managedFields", "selfLink")
"""In what `kubectl get -o yaml` has saved; with them no cluster takes it again."""
_ODD_INDENT = re.compile("(^ *|\\w:)[\u00a0\u2000-\u200b\u3000]", re.MULTILINE)


def read_manifests(files: Mapping[str, str]) -> dict[str, str]:
    """By path. Raises Invalid with the first problem of each file."""
    found: dict[str, list[tuple[int, Document]]] = {}
    problems = []
    for path, text in files.items():
        if not text.strip():  # as a failed export leaves it: all that was in it would be pruned
            problems.append(Problem(path, "is empty; write its objects into it, or delete it"))
        try:
            found[path] = [(line, each) for line, content in read_documents(text) for each in _objects(line, content)]
        except UnfitError as error:
            problems.append(_explain(path, text, error))
    placed = [(f"{path}:{line}", each) for path, objects in found.items() for line, each in objects]
    read = {path: canonical_json([each for _, each in objects]) for path, objects in found.items()}
    if len(placed) > MOST_OBJECTS or sum(len(each.encode()) for each in read.values()) > LARGEST_SOURCE:
        most = f"{MOST_OBJECTS} objects or {LARGEST_SOURCE >> 20} MiB"
        problems.append(Problem("spec.manifests", f"has more than {most}; install the rest with kubectl or Helm"))
    if problems := problems or [*_find_doubles(placed)]:
        raise Invalid("The manifests can't be applied as they are.", NEXT_STEP, problems, Reason.SPEC_INVALID)
    return read


def _explain(path: str, text: str, error: UnfitError) -> Problem:
    """Spaces of web pages are not turned into plain ones, as in a spec: here they may be somebody's data."""
    if odd := _ODD_INDENT.search(text):
        error = UnfitError(text.count("\n", 0, odd.start()) + 1, "has no-break spaces; write plain ones")
    elif text.lstrip().startswith("```"):
        error = UnfitError(1, "has the marks of Markdown around it; leave them out")
    return Problem(f"{path}:{error.line}", error.what)


def _objects(line: int, content: Any) -> Iterator[Document]:
    if str(_at(content, "kind")).endswith("List") and "items" in content:
        content = content["items"]
    if isinstance(content, list):
        yield from (each for item in content for each in _objects(line, item))
    elif content is not None:
        if fault := next(_faults(content), ""):
            raise UnfitError(line, fault)
        metadata = {key: value for key, value in content["metadata"].items() if key not in _OF_APISERVER}
        yield {key: value for key, value in content.items() if key != "status"} | {"metadata": metadata}


def _faults(content: Any) -> Iterator[str]:
    kind = _at(content, "kind")
    if str(_at(content, "apiVersion")).startswith("kustomize.config."):
        yield "is for kustomize; write what `kubectl kustomize` prints into a file, and name that"
    if _at(content, "apiVersion") == "fairlead/v1":
        yield "is a cluster spec; keep the manifests in a folder of their own"
    in_namespace = {"metadata.namespace": NAME} if _at(content, "metadata.namespace") else {}
    for path, pattern in (_FIELDS | in_namespace | (_OF_DEFINITIONS if kind == DEFINITION else {})).items():
        if not isinstance(value := _at(content, path), str) or not re.fullmatch(pattern, value):
            yield f"has no {path} that Kubernetes takes; write one, or take the file out of the manifests"
    if not isinstance(_at(content, "metadata.annotations") or {}, dict):
        yield "has metadata.annotations that are no map; write keys with values"
    try:
        json.dumps(content, allow_nan=False, ensure_ascii=False).encode()
    except (TypeError, ValueError, RecursionError):
        yield "has a value that is neither text nor a number; write it in quotes, without a tag"


def _at(content: Any, path: str) -> Any:
    for key in path.split("."):
        content = content.get(key) if isinstance(content, dict) else None
    return content


def _find_doubles(placed: list[tuple[str, Document]]) -> Iterator[Problem]:
    defined, first = find_definitions(each for _, each in placed), dict[str, str]()
    for where, document in placed:
        name = to_object(document, defined).name
        if name in first:
            yield Problem(where, f"{name} is there twice, first in {first[name]}; write it once")
        first.setdefault(name, where)
