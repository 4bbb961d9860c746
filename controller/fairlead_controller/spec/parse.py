"""Parses cluster.yaml into a `ClusterSpec`, and reports all problems at once with their lines and suggested fixes."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from typing import Any

import yaml
from pydantic import ValidationError

from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.plan.catalog import DEFAULT_VERSION
from fairlead_controller.plan.desired.rendering import deep_merge
from fairlead_controller.plan.validation import component_options, file_options, zone_text
from fairlead_controller.spec import file_rules, pool_rules
from fairlead_controller.spec.error_messages import explain_validation_error, find_unknown_keys
from fairlead_controller.spec.line_numbers import LineIndex, load_yaml_with_lines
from fairlead_controller.spec.rules import find_problems as cross_field_problems
from fairlead_controller.spec.rules import find_zone_record_problems
from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.kubernetes.manifest_paths import MAX_SOURCE_LENGTH
from fairlead_wire.kubernetes.spec_yaml import UnsupportedYamlError
from fairlead_wire.reasons import Reason
from fairlead_wire.util.storable_text import clean_text, describe_unstorable

NEXT_STEP = "Fix the file and run the command again. Nothing was changed."
_MANIFEST_NEXT_STEP = (
    "Run `kubectl apply -f FILE` after `fairlead kubeconfig --merge`, or add the file to `spec.manifests` in "
    "cluster.yaml. Nothing was changed."
)
_TOP_LEVEL_KIND = re.compile(r"""^kind: +["']?([A-Za-z0-9]{1,63})\b""", re.MULTILINE)


def parse_spec(
    spec_yaml: str,
    files: Mapping[str, str],
    file_name: str,
    schema_lookup: component_options.SchemaLookup = component_options.get_no_schemas,
    accepted: bool = False,
) -> ClusterSpec:
    """Parse and validate a cluster spec, or raise `Invalid` with every problem.

    `files` maps the paths in the spec to their content. If `accepted` is set, component options and zone records are
    not validated.
    """
    content, lines = _load_content(spec_yaml, files, file_name)
    return _validate_content(content, files, lines, file_name, None if accepted else schema_lookup)


def parse_fields(spec_yaml: str, file_name: str) -> ClusterSpec:
    """Parse a spec without its files and without the rules that span several fields, or raise `Invalid`."""
    content, lines = _load_content(spec_yaml, {}, file_name)
    try:
        return ClusterSpec.model_validate(content)
    except ValidationError as error:
        problems = _convert_validation_error(error, content, lines)
        raise _build_invalid_error(file_name, lines.sort_by_line(problems)) from None


def _load_content(spec_yaml: str, files: Mapping[str, str], file_name: str) -> tuple[Any, LineIndex]:
    """Return the top-level mapping of a spec with its line numbers, or raise `Invalid`."""
    if kind := _find_manifest_kind(spec_yaml):
        problem = Problem(f"{file_name}:1", f"the file is a Kubernetes manifest ({kind}), not a cluster spec.")
        raise Invalid(f"{file_name} has 1 problem.", _MANIFEST_NEXT_STEP, [problem], Reason.SPEC_INVALID)
    try:
        content, lines = load_yaml_with_lines(spec_yaml, file_name)
    except UnsupportedYamlError as error:
        raise _build_invalid_error(file_name, [Problem(f"{file_name}:{error.line}", error.message)]) from None
    except yaml.MarkedYAMLError as error:
        raise _build_invalid_error(file_name, [_explain_syntax_error(error, spec_yaml, file_name)]) from None
    except yaml.YAMLError as error:
        raise _build_invalid_error(file_name, [Problem(file_name, f"invalid YAML: {error}")]) from None
    problems = [*lines.list_unstorable_text(), *_check_files(files)] or [
        *lines.list_duplicate_keys(),
        *_check_top_level(content, file_name),
    ]
    if problems:
        raise _build_invalid_error(file_name, problems)
    return content, lines


def _find_manifest_kind(text: str) -> str:
    """Return the first kind in a file of Kubernetes objects, or "" if the file could be meant as a cluster spec."""
    kinds = _TOP_LEVEL_KIND.findall(text)
    is_manifest = kinds and "fairlead/v" not in text.lower() and "cluster" not in map(str.lower, kinds)
    return str(kinds[0]) if is_manifest else ""


def normalize_zone_files(spec: ClusterSpec, files: Mapping[str, str]) -> dict[str, str]:
    """Return the spec's zone files by path, normalized for CoreDNS."""
    return {
        path: zone_text.normalize_zone_text(files[path])
        for path in dict.fromkeys(spec.spec.dns.zones.values())
        if path in files
    }


def add_line_numbers(problems: Iterable[Problem], spec_yaml: str, file_name: str) -> list[Problem]:
    """Return the problems with a file name and line added to their field paths. The spec must be valid YAML."""
    _, lines = load_yaml_with_lines(spec_yaml, file_name)
    return lines.sort_by_line(Problem(lines.format_location(problem.where), problem.what) for problem in problems)


def _validate_content(
    content: Any,
    files: Mapping[str, str],
    lines: LineIndex,
    file_name: str,
    schema_lookup: component_options.SchemaLookup | None,
) -> ClusterSpec:
    """Build a `ClusterSpec` from parsed YAML and apply all rules, or raise `Invalid`."""
    problems: list[Problem] = []
    try:
        spec = ClusterSpec.model_validate(content)
    except ValidationError as error:
        problems = _convert_validation_error(error, content, lines)
        partial_spec = _build_partial_spec(content, problems, lines)
        if partial_spec is None:
            raise _build_invalid_error(file_name, lines.sort_by_line(problems)) from None
        spec = partial_spec
    # Each zone is checked, and stored on every node, separately.
    if sum(len(files.get(path, "")) for path in spec.spec.dns.zones.values()) > MAX_SOURCE_LENGTH:
        problem = (
            f"the zone files exceed {MAX_SOURCE_LENGTH >> 20} MiB in total (a file counts once for each zone that "
            "uses it). Remove some records."
        )
        raise _build_invalid_error(
            file_name, lines.sort_by_line([*problems, Problem(lines.format_location("spec.dns.zones"), problem)])
        )
    files = {**files, **normalize_zone_files(spec, files)}
    apply_rules = partial(_apply_rules, files=files, schema_lookup=schema_lookup)
    rule_problems = [*apply_rules(spec), *pool_rules.find_option_problems(spec, apply_rules)]
    if schema_lookup is not None:
        rule_problems += find_zone_record_problems(spec, files)
    rule_locations = {lines.format_location(problem.where) for problem in rule_problems}
    # An unquoted flag value may also be invalid with quotes. In that case, report only the invalid value.
    problems = [candidate for candidate in problems if candidate.where not in rule_locations]
    problems += [Problem(lines.format_location(problem.where), problem.what) for problem in rule_problems]
    if problems:
        raise _build_invalid_error(file_name, lines.sort_by_line(problems))
    return spec


def _apply_rules(
    spec: ClusterSpec, files: Mapping[str, str], schema_lookup: component_options.SchemaLookup | None
) -> list[Problem]:
    """Return the problems that the cross-field rules and the option schemas find in a spec."""
    problems = [*cross_field_problems(spec, files), *file_rules.find_problems(spec, files)]
    if schema_lookup is None:
        return problems
    reported = {problem.where for problem in problems}  # a rule's message is more specific than the schema's
    candidates = (
        *component_options.find_problems(spec, schema_lookup(spec.spec.kubernetes)),
        *file_options.find_unreachable_files(spec),
    )
    return [*problems, *(candidate for candidate in candidates if candidate.where not in reported)]


def _build_partial_spec(content: Any, problems: list[Problem], lines: LineIndex) -> ClusterSpec | None:
    """Return the spec without its invalid fields, so that cross-field problems can be reported in the same run.

    Flag values are kept as they were typed. The result is None if the rest is still invalid.
    """
    invalid_paths = {problem.where.partition(" ")[2] for problem in problems}
    source_texts = {path: lines.get_source_text(path) for path in invalid_paths if _FLAG_PATH.match(path)}
    try:
        return ClusterSpec.model_validate(
            deep_merge(_MINIMAL_SPEC, _remove_invalid_fields(content, invalid_paths, source_texts, ""))
        )
    except ValidationError:
        return None


_FLAG_PATH = re.compile(r"spec\.(pools\.[^.]+\.)?components\.[^.]+\.args\.")
_MINIMAL_SPEC: Mapping[str, Any] = {
    "apiVersion": "fairlead/v1",
    "kind": "Cluster",
    "metadata": {"name": "cluster"},
    "spec": {"kubernetes": DEFAULT_VERSION},
}


def _remove_invalid_fields(content: Any, invalid_paths: set[str], source_texts: Mapping[str, str], path: str) -> Any:
    """Return the parsed YAML of a cluster spec without the fields at `invalid_paths`.

    A scalar with an entry in `source_texts` is replaced by that text instead.
    """
    if not isinstance(content, Mapping):
        return source_texts.get(path, content)
    child_paths = {name: f"{path}.{name}".lstrip(".") for name in content}
    replaced = {
        name
        for name, value in content.items()
        if source_texts.get(child_paths[name]) and not isinstance(value, Mapping | list)
    }
    remaining = {
        name: value for name, value in content.items() if name in replaced or child_paths[name] not in invalid_paths
    }
    return {
        name: _remove_invalid_fields(value, invalid_paths, source_texts, child_paths[name])
        for name, value in remaining.items()
    }


def _convert_validation_error(error: ValidationError, content: Any, lines: LineIndex) -> list[Problem]:
    """Return one problem per field of a pydantic error, which reports each member of a union separately."""
    problems = [Problem(lines.format_location(path), message) for path, message in find_unknown_keys(content)]
    reported = {problem.where for problem in problems}
    for detail in error.errors(include_url=False):
        if detail["type"] == "extra_forbidden":
            continue
        path, message = explain_validation_error(detail, content, lines.get_source_text)
        location = lines.format_location(path)
        if location not in reported:
            reported.add(location)
            problems.append(Problem(location, message))
    return problems


def _check_files(files: Mapping[str, str]) -> Iterator[Problem]:
    """Yield a problem for each of the spec's files with a character that a database cannot store."""
    for path in sorted(files):
        if character := describe_unstorable(path + files[path]):
            yield Problem(clean_text(path), f"must not contain {character}. Save the file as UTF-8 text.")


def _check_top_level(content: Any, file_name: str) -> Iterator[Problem]:
    """Yield a problem if the YAML document is empty or is not a mapping."""
    if content is None:
        yield Problem(file_name, "the file is empty. Add a cluster spec that starts with `apiVersion: fairlead/v1`.")
    elif not isinstance(content, Mapping):
        yield Problem(f"{file_name}:1", "the file is not a cluster spec. A spec starts with `apiVersion: fairlead/v1`.")


def _explain_syntax_error(error: yaml.MarkedYAMLError, text: str, file_name: str) -> Problem:
    """Convert a YAML syntax error to a problem at the line of the mistake, which the parser often notices later."""
    mark = error.problem_mark or error.context_mark
    line = mark.line + 1 if mark is not None else 0
    reason = " ".join(part for part in (error.context, error.problem) if part)
    remedy = next((remedy for fragment, remedy in _REMEDIES_BY_ERROR.items() if fragment in reason), _DEFAULT_REMEDY)
    context_remedy = next(
        (remedy for fragment, remedy in _REMEDIES_BY_CONTEXT.items() if fragment in (error.context or "")), ""
    )
    if context_remedy and error.context_mark is not None:
        line = error.context_mark.line + 1
        remedy = context_remedy
    elif "mapping values are not allowed" in reason and (key_line := _find_key_without_colon(text, line)):
        line = key_line
        remedy = _COLON_REMEDY
    return Problem(f"{file_name}:{line}" if line else file_name, f"invalid YAML ({reason}). {remedy}")


def _find_key_without_colon(text: str, line: int) -> int:
    """Return the number of the previous non-empty line if it has no key, or 0.

    YAML joins such a line with the next into one string.
    """
    lines = text.splitlines()[: line - 1]
    previous = next((number for number in range(len(lines), 0, -1) if lines[number - 1].strip()), 0)
    return previous if previous and not re.search(r":(\s|$)|^\s*#", lines[previous - 1]) else 0


_COLON_REMEDY = "Add a colon and a space after the key."
_REMEDIES_BY_CONTEXT: Mapping[str, str] = {
    "scanning a simple key": _COLON_REMEDY,
    "scanning a quoted scalar": "Close the quote that opens on this line.",
    "parsing a flow": "Check that the brackets on this line are closed and that commas separate the items.",
}
"""Remedies by the construct that the parser was reading. They apply to the line where that construct starts."""
_REMEDIES_BY_ERROR: Mapping[str, str] = {
    "'\\t'": "Indent with spaces instead of tabs.",
    "'`'": "Remove the backticks, or put the value in quotes.",
    "mapping values are not allowed": "Use one key per line, and quote values that contain a colon.",
    "cannot start any token": "Put the value in quotes.",
    "another document": "Define one cluster per file, and remove the `---` after it.",
}
_DEFAULT_REMEDY = "Check the indentation and quotes on this line."


def _build_invalid_error(file_name: str, problems: list[Problem]) -> Invalid:
    """Build the `Invalid` error that reports all problems in a cluster spec file."""
    count = "1 problem" if len(problems) == 1 else f"{len(problems)} problems"
    return Invalid(f"{file_name} has {count}.", NEXT_STEP, problems, Reason.SPEC_INVALID)
