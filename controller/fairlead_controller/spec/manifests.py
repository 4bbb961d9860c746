"""Validates the user's manifest files and converts them to JSON lists of objects."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any

from fairlead_controller.model.spec_fields import DOMAIN_PATTERN, NAME_PATTERN
from fairlead_controller.plan.k8s_objects import (
    CRD_KIND,
    RESOURCE_ANNOTATION,
    RESOURCE_PATTERN,
    CustomResources,
    Document,
    find_custom_resources,
    is_namespaced,
    to_object_spec,
)
from fairlead_controller.spec.manifest_cleanup import normalize_object
from fairlead_controller.spec.manifest_notes import ManifestNotes, add_notes_between_objects
from fairlead_controller.spec.manifest_size import MAX_OBJECTS, find_size_problem
from fairlead_controller.spec.manifest_yaml import read_documents
from fairlead_controller.spec.parse import NEXT_STEP
from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.kubernetes.helm_charts import CHART_PREFIX, TEMPLATE_HEADER
from fairlead_wire.kubernetes.manifest_hooks import find_skip_reason
from fairlead_wire.kubernetes.manifest_paths import MAX_SOURCE_LENGTH
from fairlead_wire.kubernetes.object_fields import get_annotations, get_group_and_kind, get_map
from fairlead_wire.kubernetes.prune_rules import PRUNE, resembles_prune_key
from fairlead_wire.kubernetes.spec_yaml import UnsupportedYamlError
from fairlead_wire.protocol.task import to_canonical_json
from fairlead_wire.reasons import Reason

_REQUIRED_FIELDS = {
    "apiVersion": r"([a-z0-9][a-z0-9.-]*/)?v[a-z0-9]+",
    "kind": r"[A-Z][A-Za-z0-9]*",
    "metadata.name": r"(?!\.\.?$)[^/%\s]{1,253}",
}
_REQUIRED_CRD_FIELDS = {
    "spec.group": DOMAIN_PATTERN,
    "spec.names.kind": r"\w+",
    "spec.names.plural": NAME_PATTERN,
    "spec.scope": "Namespaced|Cluster",
}
_NEW_NUMBER_NOTE = (
    "An unquoted value on these lines is a number, as in kubectl, but was a string in Fairlead 0.3.0 (to keep a "
    "string, put the value in quotes)"
)
_UNICODE_INDENT = re.compile("(^ *|\\w:)[\u00a0\u2000-\u200b\u3000]", re.MULTILINE)


@dataclass(frozen=True)
class Manifests:
    """The validated manifests of a spec.

    `files` maps each path to a JSON list of its objects. `notes` says what was changed or skipped, and why.
    """

    files: dict[str, str]
    notes: tuple[str, ...]


def read_manifests(
    files: Mapping[str, str], namespaces: Mapping[str, str] = MappingProxyType({}), provided: Collection[str] = ()
) -> Manifests:
    """Parse, validate and normalize manifest files.

    `namespaces` maps paths to their default namespace. A chart's namespace is added as an object, unless the manifests
    define it or it is among the `provided` namespaces. Raises `Invalid` with the first problem of each file.
    """
    if oversized := find_size_problem(files):
        raise Invalid("The manifests are too large.", NEXT_STEP, [oversized], Reason.SPEC_INVALID)
    objects_by_path: dict[str, list[tuple[int, Document]]] = {}
    problems = []
    notes = ManifestNotes()
    for path, text in files.items():
        if not text.strip():  # a failed export leaves an empty file, which would prune all of its objects
            problems.append(Problem(path, "the file is empty. Add Kubernetes objects to it, or delete it."))
        try:
            objects_by_path[path] = list(_read_objects(path, text, notes))
        except UnsupportedYamlError as error:
            problems.append(_explain_yaml_error(path, text, error))
    _add_chart_namespaces(objects_by_path, namespaces, provided)
    located_objects = [(f"{path}:{line}", item) for path, objects in objects_by_path.items() for line, item in objects]
    defined = find_custom_resources(item for _, item in located_objects)
    _set_default_namespaces(objects_by_path, namespaces, defined)
    json_by_path = {path: to_canonical_json([item for _, item in objects]) for path, objects in objects_by_path.items()}
    problems += _check_total_size(len(located_objects), json_by_path)
    if not problems:
        problems += _find_duplicate_objects(located_objects, defined)
    if problems:
        raise Invalid("The manifests are invalid.", NEXT_STEP, problems, Reason.SPEC_INVALID)
    add_notes_between_objects(located_objects, notes)
    return Manifests(json_by_path, notes.render())


def _set_default_namespaces(
    objects_by_path: Mapping[str, list[tuple[int, Document]]], namespaces: Mapping[str, str], defined: CustomResources
) -> None:
    """Put each namespaced object that has no namespace into the default namespace of its file."""
    for path, namespace in namespaces.items():
        for _, document in objects_by_path.get(path, ()):
            if not document["metadata"].get("namespace") and is_namespaced(document, defined):
                document["metadata"]["namespace"] = namespace


def _check_total_size(object_count: int, json_by_path: Mapping[str, str]) -> Iterator[Problem]:
    """Yield a problem if the normalized manifests have too many objects or bytes."""
    if object_count > MAX_OBJECTS or sum(len(text.encode()) for text in json_by_path.values()) > MAX_SOURCE_LENGTH:
        limit = f"{MAX_OBJECTS} objects or {MAX_SOURCE_LENGTH >> 20} MiB"
        yield Problem("spec.manifests", f"has more than {limit}. Install the rest with kubectl or Helm.")


def _add_chart_namespaces(
    objects_by_path: Mapping[str, list[tuple[int, Document]]], namespaces: Mapping[str, str], provided: Collection[str]
) -> None:
    """Add each missing Namespace to the first chart that is installed in it, like `helm install --create-namespace`."""
    documents = (document for objects in objects_by_path.values() for _, document in objects)
    declared_names = {
        *provided,
        *(item["metadata"]["name"] for item in documents if get_group_and_kind(item) == ("", "Namespace")),
    }
    for path, objects in objects_by_path.items():
        if path.startswith(CHART_PREFIX) and (name := namespaces.get(path)) and name not in declared_names:
            declared_names.add(name)
            objects.insert(0, (1, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}))


def _explain_yaml_error(path: str, text: str, error: UnsupportedYamlError) -> Problem:
    """Convert a YAML error to a problem, recognizing text that was pasted from a web page.

    Unlike in a spec, Unicode spaces are not replaced, because they may be part of the user's data.
    """
    if path.startswith(CHART_PREFIX):  # users never see the rendered text, so a line number would not help
        templates = TEMPLATE_HEADER.findall("\n".join(text.split("\n")[: error.line]))
        return Problem(f"{path} {templates[-1][:300]}" if templates else path, error.message)
    if match := _UNICODE_INDENT.search(text):
        error = UnsupportedYamlError(
            text.count("\n", 0, match.start()) + 1,
            "the line contains non-breaking spaces. Replace them with regular spaces.",
        )
    elif text.lstrip().startswith("```"):
        error = UnsupportedYamlError(
            1, "the file starts with a Markdown code block marker. Remove the lines with three backticks."
        )
    return Problem(f"{path}:{error.line}", error.message)


def _read_objects(path: str, text: str, notes: ManifestNotes) -> Iterator[tuple[int, Document]]:
    """Yield the line and the normalized form of each object in a manifest file that is to be applied.

    Raises `UnsupportedYamlError` for the first invalid object.
    """
    for line, content, new_number_lines in read_documents(text, path.startswith(CHART_PREFIX)):
        for number_line in new_number_lines:
            notes.add(_NEW_NUMBER_NOTE, f"{path}:{number_line}", content)
        for item in _unpack_lists(content):
            if reason := find_skip_reason(item):
                notes.add(reason, f"{path}:{line}", item)
                continue
            if message := next(_find_object_errors(item), ""):
                raise UnsupportedYamlError(line, message)
            for key, message in _find_annotation_errors(item):
                raise UnsupportedYamlError(_find_line(text, line, key), message)
            document, changes = normalize_object(item)
            for change in changes:
                notes.add(change, f"{path}:{line}", document)
            yield line, document


def _unpack_lists(content: Any) -> Iterator[Any]:
    """Yield the objects in a YAML document, flattening sequences and Kubernetes List objects."""
    if str(_get_dotted_field(content, "kind")).endswith("List") and "items" in content:
        content = content["items"]
    if isinstance(content, list):
        yield from (unpacked for item in content for unpacked in _unpack_lists(item))
    elif content is not None:
        yield content


def _find_line(text: str, first_line: int, key: str) -> int:
    """Return the line of a manifest key if it occurs just once from `first_line` on, or else `first_line`."""
    lines = [number for number, line in enumerate(text.split("\n"), 1) if number >= first_line and key in line]
    return lines[0] if len(lines) == 1 else first_line


def _find_annotation_errors(document: Document) -> Iterator[tuple[str, str]]:
    """Yield the key and the problem for each annotation or label that would not do what its author intends."""
    annotations = get_annotations(document)
    if annotations.get(PRUNE, "true") not in ("true", "false"):
        yield PRUNE, f'invalid value for the annotation {PRUNE}. Use "false" (keep the object) or "true", in quotes.'
    misplaced = (*(key for key in annotations if key != PRUNE), *get_map(document, "metadata", "labels"))
    for key in filter(resembles_prune_key, misplaced):
        yield (
            key,
            (
                "unknown prune setting. To control whether Fairlead deletes the object after you remove it from the "
                f'manifests, use the annotation {PRUNE}: "false" or "true".'
            ),
        )
    if RESOURCE_ANNOTATION in annotations and not re.fullmatch(RESOURCE_PATTERN, str(annotations[RESOURCE_ANNOTATION])):
        yield (
            RESOURCE_ANNOTATION,
            f"invalid value for the annotation {RESOURCE_ANNOTATION}. Use PLURAL/Namespaced or PLURAL/Cluster, where "
            "PLURAL is the resource's plural name, such as certificates.",
        )


def _find_object_errors(content: Any) -> Iterator[str]:
    """Yield a message for each reason why a document is not a valid Kubernetes object."""
    if str(_get_dotted_field(content, "apiVersion")).startswith("kustomize.config."):
        yield (
            "Kustomize files are not supported. Save the output of `kubectl kustomize` to a file, and list that "
            "file in spec.manifests."
        )
    if _get_dotted_field(content, "apiVersion") == "fairlead/v1":
        yield "the file is a cluster spec, not a Kubernetes manifest. Keep manifests in a separate directory."
    for path, pattern in _list_field_patterns(content).items():
        if not isinstance(value := _get_dotted_field(content, path), str) or not re.fullmatch(pattern, value):
            yield f"{path} is missing or invalid. Set this field, or remove the file from spec.manifests."
        elif not value.isprintable():
            yield f"{path} contains a control character. Remove the character."
    if not isinstance(_get_dotted_field(content, "metadata.annotations") or {}, dict):
        yield "metadata.annotations is not a map. Use `key: value` pairs."
    if get_group_and_kind(content) == ("", "Secret"):
        if not all(isinstance(content.get(key) or {}, dict) for key in ("data", "stringData")):
            yield "the Secret's data or stringData is not a map. Use `key: value` pairs."
        if not all(isinstance(value, str | None) for value in get_map(content, "stringData").values()):
            yield "a value in the Secret's stringData is not a string. Put it in quotes."
    try:
        json.dumps(content, allow_nan=False, ensure_ascii=False).encode()
    except (TypeError, ValueError, RecursionError):
        yield "the object has a value that cannot be converted to JSON. Put it in quotes, without a YAML tag."


def _list_field_patterns(content: Any) -> dict[str, str]:
    """Return the regular expression that each identifying field of a document must match, by dotted path."""
    patterns = dict(_REQUIRED_FIELDS)
    if _get_dotted_field(content, "metadata.namespace"):
        patterns["metadata.namespace"] = NAME_PATTERN
    if _get_dotted_field(content, "kind") == CRD_KIND:
        patterns |= _REQUIRED_CRD_FIELDS
    return patterns


def _get_dotted_field(content: Any, path: str) -> Any:
    """Return the value at a dotted path such as "metadata.name", or None."""
    for key in path.split("."):
        content = content.get(key) if isinstance(content, dict) else None
    return content


def _find_duplicate_objects(located_objects: list[tuple[str, Document]], defined: CustomResources) -> Iterator[Problem]:
    first_locations: dict[str, str] = {}
    for location, document in located_objects:
        name = to_object_spec(document, defined).name
        if name in first_locations:
            yield Problem(
                location, f"duplicate object {name} (first defined at {first_locations[name]}). Remove one of them."
            )
        first_locations.setdefault(name, location)
