"""Builds CEL admission policies. The API server evaluates them itself, so no webhook has to be available."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence

from fairlead_controller.plan.k8s_objects import (
    Document,
    build_document,
)

GROUP = "admissionregistration.k8s.io"
VERSION = f"{GROUP}/v1"
Validation = tuple[str, str]
"""A CEL expression that must be true, and the error message if it is false."""


def build_match_constraints(
    resources: str, group: str = "", operations: str = "CREATE UPDATE", label: str = ""
) -> Document:
    """Build the `matchConstraints` of an admission policy. `label` limits it to namespaces with that label."""
    rule = {
        "apiGroups": [group],
        "apiVersions": ["*"],
        "resources": resources.split(),
        "operations": operations.split(),
    }
    namespace_selector = (
        {"namespaceSelector": {"matchExpressions": [{"key": label, "operator": "Exists"}]}} if label else {}
    )
    return {"resourceRules": [rule], **namespace_selector}


def build_validating_policy(
    name: str, constraints: Document, *rules: Validation, when: str = "", details: Mapping[str, str] | None = None
) -> Iterator[Document]:
    """Build an admission policy and binding that deny requests that violate any of `rules`.

    `when` is a CEL condition that limits the policy to some requests. `details` maps a rule's message to a CEL
    expression for the text that follows the message.
    """
    validations = [
        {"expression": expression, "message": message, "reason": "Forbidden"} for expression, message in rules
    ]
    for validation in validations:
        if detail := (details or {}).get(validation["message"]):
            validation["messageExpression"] = f"{json.dumps(validation['message'])} + {detail}"
    return _build_policy_and_binding(name, constraints, when, validations, "Deny")


def build_forbidden_items_policy(
    name: str, constraints: Document, when: str, items: str, message: str, action: str = "Deny"
) -> Iterator[Document]:
    """Build an admission policy that denies or warns if the CEL list `items` is not empty.

    The message ends with the items.
    """
    validation = {
        "expression": f"size({items}) == 0",
        "message": message,
        "messageExpression": f"'{message}: ' + {items}.join(', ')",
        "reason": "Forbidden",
    }
    return _build_policy_and_binding(name, constraints, when, [validation], action)


def build_warning_policy(
    name: str, constraints: Document, variables: Mapping[str, str], *rules: Validation
) -> Iterator[Document]:
    """Build an admission policy and binding that only warn, and that admit a request even if evaluation fails."""
    validations = [{"expression": expression, "message": message} for expression, message in rules]
    named = [{"name": variable, "expression": expression} for variable, expression in variables.items()]
    return _build_policy_and_binding(
        name, constraints, "", validations, "Warn", variables=named, failurePolicy="Ignore"
    )


def build_comparing_policy(
    name: str,
    constraints: Document,
    param_kind: Document,
    *,
    when: str,
    variables: Mapping[str, str],
    rule: Validation,
    namespaces: Sequence[str] = ("",),
) -> Iterator[Document]:
    """Build an admission policy that checks a request against each live object of a kind, which is `params` in CEL.

    The message of `rule` is a CEL expression. A namespaced kind needs `namespaces`, and gets a binding for each.
    """
    expression, message = rule
    spec = {
        "matchConstraints": constraints,
        "paramKind": param_kind,
        "matchConditions": [{"name": "applies", "expression": when}],
        "variables": [{"name": variable, "expression": value} for variable, value in variables.items()],
        "validations": [{"expression": expression, "messageExpression": message, "reason": "Forbidden"}],
    }
    yield build_document(VERSION, "ValidatingAdmissionPolicy", name, spec=spec)
    for namespace in namespaces:
        binding_name = name
        params: Document = {"selector": {}, "parameterNotFoundAction": "Allow"}
        if namespace:
            binding_name = f"{name}.{namespace}"
            params = {**params, "namespace": namespace}
        binding = {"policyName": name, "paramRef": params, "validationActions": ["Deny"]}
        yield build_document(VERSION, "ValidatingAdmissionPolicyBinding", binding_name, spec=binding)


def _build_policy_and_binding(
    name: str, constraints: Document, when: str, validations: list[dict[str, str]], action: str, **fields: object
) -> Iterator[Document]:
    conditions = {"matchConditions": [{"name": "applies", "expression": when}]} if when else {}
    spec = {"matchConstraints": constraints, "validations": validations, **conditions, **fields}
    yield build_document(VERSION, "ValidatingAdmissionPolicy", name, spec=spec)
    yield build_document(
        VERSION, "ValidatingAdmissionPolicyBinding", name, spec={"policyName": name, "validationActions": [action]}
    )


def build_mutating_policy(name: str, constraints: Document, when: str, path: str, value: str) -> Iterator[Document]:
    """Build an admission policy and binding that set the field at `path`. `when` and `value` are CEL expressions."""
    return build_patching_policy(name, constraints, when, f"[JSONPatch{{op: 'add', path: '{path}', value: {value}}}]")


def build_patching_policy(name: str, constraints: Document, when: str, patches: str) -> Iterator[Document]:
    """Build an admission policy and binding that apply `patches`, a CEL expression for a list of JSON patches."""
    patch = {"expression": patches}
    spec = {
        "matchConstraints": constraints,
        "matchConditions": [{"name": "meant", "expression": when}],
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": patch}],
        "reinvocationPolicy": "Never",
    }
    yield build_document(VERSION, "MutatingAdmissionPolicy", name, spec=spec)
    yield build_document(VERSION, "MutatingAdmissionPolicyBinding", name, spec={"policyName": name})
