"""Builds the JSON schema of the cluster spec for editors, with a description of each key.

The schema uses draft 7 without references, which editors support best. Cross-field rules are left to `rules`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from fairlead_controller.model.acme import Acme
from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.plan.catalog import RELEASES
from fairlead_controller.plan.desired.components.registry import COMPONENTS
from fairlead_controller.spec.descriptions import DESCRIPTIONS

Schema = dict[str, Any]

_BYTE = "(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"
_ADDRESS = rf"{_BYTE}(\.{_BYTE}){{3}}"
_IPV6_ADDRESS = "([0-9A-Fa-f]{0,4}:){2,8}[0-9A-Fa-f.]*"
_FORMATS = {
    "ipv4": f"^{_ADDRESS}$",
    "ipv4network": f"^{_ADDRESS}(/(3[0-2]|[12]?[0-9]|{_ADDRESS}))?$",
    "ipv6": f"^{_IPV6_ADDRESS}$",
    "ipv6network": f"^{_IPV6_ADDRESS}(/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))?$",
}
_ONE_PER_FAMILY = {
    "maxItems": 2,
    "contains": {"pattern": "^[^:]*$"},
    "if": {"minItems": 2},
    "then": {"contains": {"pattern": ":"}},
}
_STRING_OR_ZERO = {"type": ["string", "integer"], "minimum": 0, "maximum": 0}
_OVERRIDES: Mapping[str, Schema] = {
    # These are only examples, because the controller may know newer releases.
    "ClusterConfig.kubernetes": {"examples": list(RELEASES)},
    "ClusterConfig.components": {"propertyNames": {"enum": list(COMPONENTS)}},
    "Workers.maxUnavailable": {"type": ["string", "integer"], "minimum": 0, "maximum": 9999},
    **dict.fromkeys(("Network.pods", "Network.services", "Ingress.address"), _ONE_PER_FAMILY),
    **{f"{model}.cpu": {"type": ["string", "number"], "minimum": 0} for model in ("Tenant", "NamespaceQuota")},
    **{f"IngressTimeouts.{name}": _STRING_OR_ZERO for name in ("read", "write", "idle")},
    **{f"{model}.{name}": _STRING_OR_ZERO for model in ("Tenant", "NamespaceQuota") for name in ("memory", "storage")},
    "Tenant.images": _STRING_OR_ZERO,
}
"""Additions that pydantic cannot derive, mostly for numbers that are accepted as strings."""


def build_json_schema() -> Schema:
    """Return the JSON schema of cluster.yaml."""
    model = ClusterSpec.model_json_schema()
    models = model.pop("$defs")
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Fairlead cluster",
        **_convert_to_draft7(model, models),
    }


def _convert_to_draft7(source: Schema, models: Mapping[str, Schema]) -> Schema:
    """Convert part of pydantic's schema to draft 7 and inline its references."""
    if "$ref" in source:
        source = models[source["$ref"].rpartition("/")[2]]
    converted = {
        key: value for key, value in source.items() if key not in ("title", "description") and value is not None
    }
    if "format" in converted:
        converted["pattern"] = _FORMATS[converted.pop("format")]
    for pattern, values in converted.pop("patternProperties", {}).items():
        converted |= {"propertyNames": {"pattern": pattern}, "additionalProperties": values}
    for key in ("items", "additionalProperties"):
        if isinstance(converted.get(key), dict):
            converted[key] = _convert_to_draft7(converted[key], models)
    if choices := converted.pop("anyOf", None) or converted.pop("oneOf", None):
        converted["anyOf"] = [_convert_to_draft7(subschema, models) for subschema in choices]
    if keys := converted.get("properties"):
        converted["properties"] = {
            key: _annotate_property(source["title"], key, _convert_to_draft7(subschema, models))
            for key, subschema in keys.items()
        }
        if "enabled" in keys:  # an add-on, or the backups
            converted["type"] = ["object", "boolean"]
        if source["title"] == Acme.__name__:  # a string is the email address
            converted["type"] = ["object", "string"]
    return converted


def _annotate_property(model: str, key: str, shape: Schema) -> Schema:
    """Return the JSON schema of a cluster spec key with its description and manual overrides added."""
    description = DESCRIPTIONS.get(model, {}).get(key) or DESCRIPTIONS["Addon"][key]
    override = _OVERRIDES.get(f"{model}.{key}", {})
    if "type" in override and "anyOf" in shape:  # an optional key, whose first choice is its value
        value, *others = shape["anyOf"]
        override = {"anyOf": [{**value, **override}, *others]}
    return {"description": description, **shape, **override}
