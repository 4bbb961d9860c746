"""Keeps a site's visitors waiting while its old pod stops and its new pod starts.

The ingress repeats a request until the site's Service accepts the connection. Kubernetes would send requests to a
stopping pod until it exits, so the Service selects only the new pod for that time. Once the new pod is ready, it gets
the requests without any further step, so an interrupted command cannot leave the site paused.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from fairlead_cli.deploy.decisions.changes import Action, Step, build_step
from fairlead_cli.deploy.decisions.releases import ObjectKey, Observation, get_key
from fairlead_cli.deploy.decisions.workload_status import get_version
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import SERVICE_LABEL, TEMPLATE_LABEL, build_labels, build_object, get_label
from fairlead_cli.deploy.translation.sites import get_backend
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field
from fairlead_wire.protocol.holding import HOLD_SECONDS, SERVICE_ANNOTATIONS


@dataclass(frozen=True)
class Hold:
    """The steps that hold the visitors of one live Service, whose pods now belong to `service`.

    `was_started` is true if an interrupted or a failed release has left the Service in that state.
    """

    service: str
    was_started: bool
    begin: Step
    divert: Step


def list_holds(wanted: Mapping[ObjectKey, Document], observed: Observation) -> Iterator[Hold]:
    """Yield a hold for each Service that has visitors, and whose hostnames all lead to one Service in the release."""
    new_backends = defaultdict(set)
    for ingress in observed.select("Ingress") if observed.can_hold else ():
        if route := wanted.get(get_key(ingress)):
            new_backends[get_backend(ingress)].add(get_backend(route))
    for name, backends in sorted(new_backends.items()):
        live = observed.live.get(("Service", name))
        names = [name] if ("Service", name) in wanted else list(backends)
        destination = wanted["Service", names[0]]
        deployment = wanted["Deployment", get_label(destination, SERVICE_LABEL)]
        service = get_field(live, "spec", "selector", SERVICE_LABEL)
        if live and service and len(names) == 1 and deployment["spec"]["replicas"]:
            present = {"selector": build_labels(service), "ports": live["spec"]["ports"]}
            selector = {**destination["spec"]["selector"], TEMPLATE_LABEL: get_version(deployment)}
            yield Hold(
                service,
                SERVICE_ANNOTATIONS.items() <= get_annotations(live).items(),
                build_step(Action.HOLD, _build_service(live, present), f"visitors wait for up to {HOLD_SECONDS} s"),
                build_step(Action.DIVERT, _build_service(live, {**destination["spec"], "selector": selector})),
            )


def _build_service(live: Document, spec: Document) -> Document:
    metadata = live["metadata"]
    service = build_object(
        "Service", metadata["namespace"], metadata["name"], get_label(live, SERVICE_LABEL), spec=spec
    )
    service["metadata"]["annotations"] = SERVICE_ANNOTATIONS
    return service
