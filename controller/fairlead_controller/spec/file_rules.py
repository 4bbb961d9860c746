"""Validation rules for `components.NAME.files`. No message quotes a file, which may contain credentials."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from posixpath import join, normpath
from typing import Any

import yaml

from fairlead_controller.model.cluster_spec import ClusterConfig, ClusterSpec
from fairlead_controller.model.security.settings import get_apiserver_flags
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan.catalog import APISERVER
from fairlead_controller.plan.desired.components.registry import COMPONENTS
from fairlead_controller.plan.desired.user_files import COMPONENTS_WITH_FILES
from fairlead_controller.plan.validation.file_options import explain_unreadable_path
from fairlead_controller.spec.line_numbers import load_yaml_with_lines
from fairlead_wire.errors import Problem
from fairlead_wire.kubernetes.manifest_paths import MAX_SPEC_LENGTH, is_under
from fairlead_wire.kubernetes.spec_yaml import UnsupportedYamlError
from fairlead_wire.protocol.component_files import get_files_directory
from fairlead_wire.util.text_files import normalize_invisible

MAX_FILES_PER_COMPONENT = 64
MAX_BYTES_PER_COMPONENT = 1024 * 1024
"""The same as the limit of a ConfigMap."""
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,127}")
_KINDS = {
    "admission-control-config-file": "AdmissionConfiguration",
    "audit-policy-file": "Policy",
    "authentication-config": "AuthenticationConfiguration",
    "encryption-provider-config": "EncryptionConfiguration",
}
"""The kind of document that each flag of the API server expects."""
_HEALTH_PATHS = ("/livez", "/readyz")


def find_problems(spec: ClusterSpec, files: Mapping[str, str]) -> Iterator[Problem]:
    """Yield the problems in the names, paths and contents of the files in `spec.components`."""
    for component, options in spec.spec.components.items():
        field = f"spec.components.{component}.files"
        if not options.files or component not in COMPONENTS:
            continue
        if message := _explain_invalid_set(component, options, files):
            yield Problem(field, message)
            continue
        for name, source in options.files.items():
            if message := _explain_invalid_entry(spec.spec, name, source, files):
                yield Problem(f"{field}.{name}", message)
            elif component == APISERVER:
                errors = _check_apiserver_file(spec.spec, name, files[source])
                yield from (Problem(f"{field}.{name}", f"{source}: {error}") for error in errors)


def collect_component_files(config: ClusterConfig, files: Mapping[str, str]) -> dict[str, str]:
    """Return the contents of the files of all components and pools in a valid spec, by path."""
    sections = (config.components, *(pool.components for pool in config.pools.values()))
    return {
        source: files[source]
        for section in sections
        for options in section.values()
        for source in options.files.values()
    }


def _explain_invalid_set(component: str, options: ComponentOptions, files: Mapping[str, str]) -> str:
    if component not in COMPONENTS_WITH_FILES:
        return f"{component} does not support files. Only these components do: {', '.join(COMPONENTS_WITH_FILES)}."
    if len(options.files) > MAX_FILES_PER_COMPONENT:
        return f"has {len(options.files)} files. Use at most {MAX_FILES_PER_COMPONENT}."
    if sum(len(files.get(source, "").encode()) for source in options.files.values()) > MAX_BYTES_PER_COMPONENT:
        return f"the files of {component} exceed {MAX_BYTES_PER_COMPONENT >> 20} MiB in total. Use smaller files."
    return ""


def _explain_invalid_entry(config: ClusterConfig, name: str, source: str, files: Mapping[str, str]) -> str:
    if not _NAME.fullmatch(name):
        return (
            f"{name!r} is not a valid file name. Use a name without a directory, such as audit-policy.yaml: at most "
            "128 letters, digits, dots, hyphens and underscores, starting with a letter or digit."
        )
    if "\n" in source or not source:
        return "must be the path of a file, relative to the spec file. Move the content to that file."
    # Zone files and manifests are stored under the same path, in a converted form.
    if source in config.dns.zones.values():
        return f"{source} is also a DNS zone file. Use a copy of the file."
    for entry in config.manifest_entries:
        if is_under(normpath(source), normpath(entry.path)) or is_under(source, entry.path):
            return f"{source} is part of {entry.path} in spec.manifests. Move the file out of the manifests."
    if source not in files:
        return f"file {source} not found. Use the path of a file, relative to the spec file."
    return ""


def _check_apiserver_file(config: ClusterConfig, name: str, text: str) -> Iterator[str]:
    """Yield the errors in a configuration file that a flag of the API server names."""
    path = f"{get_files_directory(APISERVER)}/{name}"
    flags = get_apiserver_flags(config)
    flag = next((flag for flag in _KINDS if normpath(flags.get(flag, "")) == path), "")
    if not flag or len(text) > MAX_SPEC_LENGTH:
        return
    if line := _find_invisible_character(text):
        yield f"line {line} has a non-breaking space or an invisible character. Type the line again."
        return
    try:
        # The API server reads only the first document.
        document, _ = load_yaml_with_lines(get_first_document(text), name)
    except UnsupportedYamlError:
        return  # only the API server can decide
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        yield f"invalid YAML{f' on line {mark.line + 1}' if mark else ''}. Check the indentation and quotes."
        return
    if not isinstance(document, Mapping) or document.get("kind") != _KINDS[flag]:
        yield f"--{flag} requires a file with `kind: {_KINDS[flag]}`. Check that this is the right file."
    elif flag == "authentication-config":
        yield from _check_anonymous_access(document.get("anonymous"))
    elif flag == "admission-control-config-file":
        yield from _check_plugin_paths(config.components[APISERVER], document.get("plugins"))


def get_first_document(text: str) -> str:
    """Return the first YAML document in a text, with tabs replaced in JSON, where only PyYAML rejects them."""
    if text.lstrip().startswith("{"):
        return text.replace("\t", " ")
    content = re.search(r"^[^#%\s-]", text, re.MULTILINE)
    end = re.compile(r"^---(\s|$)", re.MULTILINE).search(text, content.start()) if content else None
    return text[: end.start()] if end else text


def _find_invisible_character(text: str) -> int:
    """Return the first line with a character that looks like a space or like nothing, outside comments, or 0."""
    lines = (re.split(r"(?:^|[ \t])#", line, maxsplit=1)[0] for line in ("" if text.isascii() else text).split("\n"))
    return next((number for number, line in enumerate(lines, 1) if normalize_invisible(line) != line), 0)


def _check_anonymous_access(anonymous: Any) -> Iterator[str]:
    """Yield an error if an AuthenticationConfiguration rejects Fairlead's health checks."""
    if not isinstance(anonymous, Mapping):
        return
    conditions = _list_maps(anonymous.get("conditions"))
    allowed = [condition.get("path") for condition in conditions]
    if not anonymous.get("enabled") or (conditions and any(path not in allowed for path in _HEALTH_PATHS)):
        yield (
            "`anonymous` rejects the API server's health checks. Set `enabled: true`, and list "
            f"{' and '.join(_HEALTH_PATHS)} in `conditions`."
        )


def _check_plugin_paths(options: ComponentOptions, plugins: Any) -> Iterator[str]:
    """Yield an error for each file in an AdmissionConfiguration that the API server cannot read."""
    for plugin in _list_maps(plugins):
        path = plugin.get("path")
        if path and isinstance(path, str) and not plugin.get("configuration"):
            resolved = join(get_files_directory(APISERVER), path)
            if message := explain_unreadable_path(APISERVER, options, resolved):
                yield f"in `plugins`: {message}"


def _list_maps(value: Any) -> list[Mapping[str, Any]]:
    return [item for item in value if isinstance(item, Mapping)] if isinstance(value, list) else []
