"""Refuses the labels by which a Docker proxy protects a site, because the cluster's ingress ignores them."""

from __future__ import annotations

import re
from collections.abc import Sequence, Set

from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.services import Service
from fairlead_wire.kubernetes.object_fields import get_map

_DEFINITION = re.compile(r"traefik\.(?:http|tcp)\.middlewares\.([^.]+)\.([^.]+).*")
_REFERENCE = re.compile(r"traefik\..*\.middlewares(\[\d+\])?")
_HARMLESS = re.compile(
    "addprefix|buffering|circuitbreaker|compress|contenttype|errors|grpcweb|headers|redirect(regex|scheme)|"
    "replacepath(regex)?|retry|stripprefix(regex)?"
)
_PROTECTION = re.compile(
    r"traefik\.([^=]*\.)?frontend\.(auth|whitelist|ratelimit)|traefik\.[^=]*\.(rule=.*clientip|tls\.options=(?!default$))|"
    r"caddy(_\d+)?\..*(?<![a-z])(basic_?auth|forward_auth|client_auth|authenticate|authorize|(remote|client)_ip|"
    r"rate_limit|import|abort|(respond|error)\b.*\b40[134])(?![a-z])|com\.github\.nginx-proxy\..*ssl_verify_client=(?!off)",
    re.DOTALL,
)
_REMEDY = "Protect the site with `x-fairlead.password` or the cluster's `allowLists` if necessary, and delete this key."
_ADVICE = f"It can restrict access to a site, but the cluster's ingress does not read it. {_REMEDY}"


def check_labels(services: Sequence[Service], published: Set[str], findings: Findings) -> None:
    """Refuse the access control of all services if any is published, because a site can forward requests."""
    if not published:
        return
    labels = {service.name: _read_labels(service) for service in services}
    definitions = (_DEFINITION.fullmatch(key.lower()) for items in labels.values() for _, key in items)
    defined = {match[1] for match in definitions if match}
    for service in services:
        for (section, key), value in labels[service.name].items():
            if advice := _find_advice(key.lower(), value, defined):
                findings.refuse(service.format_key(f"{section}.{key}"), advice)
        if service.environment.get("NETWORK_ACCESS") == "internal" and "VIRTUAL_HOST" in service.environment:
            findings.refuse(service.format_key("environment.NETWORK_ACCESS"), _ADVICE)


def _read_labels(service: Service) -> dict[tuple[str, str], str]:
    """Return the value of each label in lowercase, by its section and key."""
    sections = {section: get_map(service.spec, *section.split(".")) for section in ("labels", "deploy.labels")}
    return {(section, key): str(value).lower() for section, items in sections.items() for key, value in items.items()}


def _find_advice(key: str, value: str, defined: Set[str]) -> str:
    """Return the reason to refuse a label, or "". A middleware of the project is refused at its definition."""
    definition = _DEFINITION.fullmatch(key)
    if definition and definition[2] != "chain":
        return "" if _HARMLESS.fullmatch(definition[2]) else _ADVICE
    if _REFERENCE.fullmatch(key):
        names = re.sub(r"@(docker|swarm)\b|,", " ", value).split()
        unknown = ", ".join(name for name in names if name not in defined)
        return f"Middleware {unknown} is unknown, because the project does not define it. {_REMEDY}" if unknown else ""
    return _ADVICE if _PROTECTION.match(f"{key}={value}") else ""
