"""Observes a project's namespace, and tries a release through dry runs of the requests that will apply it.

A dry run also passes through the cluster's admission policies, so most rejections come before the first change.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from http import HTTPStatus

from fairlead_cli.deploy.decisions.changes import needs_replacement
from fairlead_cli.deploy.decisions.releases import (
    CLAIM,
    PRUNED_KINDS,
    ObjectKey,
    Observation,
    get_key,
    index_objects,
    is_managed,
)
from fairlead_cli.deploy.session import Namespace, Session
from fairlead_cli.deploy.traffic import read_tenancy
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import (
    PLACEMENT_LABEL,
    build_object,
    get_label,
    get_name,
    get_pod_template,
    list_claims,
)
from fairlead_cli.kubeconfigs.api_client import ApiError
from fairlead_wire.errors import Problem, Refused
from fairlead_wire.kubernetes.object_fields import get_annotations, get_list
from fairlead_wire.protocol import acme
from fairlead_wire.protocol.holding import CAPABILITY_ANNOTATION
from fairlead_wire.protocol.projects import INCOMPLETE_ANNOTATION
from fairlead_wire.reasons import Reason

QUOTA_ADVICE = "Request less, or ask a fleet admin to raise the tenant's `memory`, `cpu`, `storage` or `pods`"
_PASSING_POD_REJECTIONS = ("exceeded quota", "serviceaccount")
"""An old pod can free its quota first, and a new namespace gets its ServiceAccount within a moment."""


def observe(namespace: Namespace) -> Observation:
    """Return the live objects of a project."""
    objects = [item for kind in (*PRUNED_KINDS, CLAIM) for item in namespace.list_objects(kind, "")]
    objects += (item for kind in ("Secret", "Pod") for item in namespace.list_objects(kind))
    can_hold = any(CAPABILITY_ANNOTATION in get_annotations(item) for item in _list_ingress_classes(namespace))
    return Observation(index_objects(objects), time.time(), can_hold=can_hold, tenancy=read_tenancy(namespace))


def try_release(session: Session, namespace: Namespace, objects: Sequence[Document], seen: Observation) -> Observation:
    """Return the observation with the results of the dry runs. Raises `Refused` if the cluster rejects an object."""
    problems = [*_check_hostnames(session, namespace, objects), *_check_claims(namespace.name, objects, seen.live)]
    seen, rejections = try_objects(namespace, objects, seen)
    for key, cause in rejections.items():
        advice = f". {QUOTA_ADVICE}" if "exceeded quota" in cause else ""
        problems.append(Problem(" ".join(key), f"{cause}{advice}."))
    if problems:
        raise Refused(
            "The cluster does not accept this release. Nothing was changed.",
            "Correct these problems, and run the command again.",
            problems,
            Reason.RELEASE_REJECTED,
        )
    return seen


def try_objects(
    namespace: Namespace, objects: Sequence[Document], seen: Observation
) -> tuple[Observation, dict[ObjectKey, str]]:
    """Return the observation with the results of the dry runs, and the cause of each rejection."""
    accepted = {}
    rejections = {}
    for desired in (item for item in objects if not get_label(item, PLACEMENT_LABEL)):
        try:
            accepted[get_key(desired)] = _try_change(namespace, desired, seen.live.get(get_key(desired)))
        except ApiError as error:
            rejections[get_key(desired)] = error.cause
    return replace(seen, accepted=accepted), rejections


def _try_change(namespace: Namespace, desired: Document, live: Document | None) -> Document:
    kind = desired["kind"]
    if live and "deletionTimestamp" in live["metadata"]:
        raise ApiError(HTTPStatus.CONFLICT, "it is being deleted")
    if live and kind in (CLAIM, "Secret"):
        return live
    if live and not is_managed(live):
        raise ApiError(HTTPStatus.CONFLICT, "it exists, but is not from `fairlead deploy`. Delete it, or rename one")
    if kind == "Secret" and "data" not in desired:
        raise ApiError(HTTPStatus.NOT_FOUND, "it was deleted. Deploy that version from its source instead")
    is_recreated = kind == "Job" or (live and needs_replacement(desired, live))
    accepted = desired if is_recreated else _try_object(namespace, desired)
    if get_pod_template(desired) and (live is None or accepted["spec"] != live["spec"]):
        _try_pod(namespace, desired)
    return accepted


def _list_ingress_classes(namespace: Namespace) -> list[Document]:
    return get_list(namespace.api.get("/apis/networking.k8s.io/v1/ingressclasses"), "items")


def _try_object(namespace: Namespace, document: Document) -> Document:
    try:
        return namespace.apply(document, is_dry_run=True)
    except ApiError as error:
        if error.status != HTTPStatus.NOT_FOUND:  # `--dry-run` does not create the namespace.
            raise
        return document


def _try_pod(namespace: Namespace, workload: Document) -> None:
    """Raise `ApiError` if the cluster would accept a workload, but reject its pods."""
    pod = build_object("Pod", namespace.name, "fairlead-dry-run", spec=get_pod_template(workload)["spec"])
    try:
        _try_object(namespace, pod)
    except ApiError as error:
        if not any(text in error.cause for text in _PASSING_POD_REJECTIONS):
            raise


def _check_claims(project: str, objects: Sequence[Document], live: Mapping[ObjectKey, Document]) -> Iterator[Problem]:
    available = {*live, *map(get_key, objects)}
    # An undo would start the present workloads again.
    workloads = (*objects, *(item for item in live.values() if is_managed(item)))
    needed = {name for item in objects for name in list_claims(get_pod_template(item))}
    for name in sorted({name for item in workloads for name in list_claims(get_pod_template(item))}):
        command = f"fairlead app copy DIRECTORY {name} -p {project}"
        if name in needed and (CLAIM, name) not in available:
            advice = f"Create it with `{command} --create`, or remove `external`."
            yield Problem(f"volume {name}", f"This external volume does not exist. {advice}")
        elif INCOMPLETE_ANNOTATION in get_annotations(live.get((CLAIM, name))):
            advice = f"Repeat it with `{command} --replace` and the same `--owner`, or run `fairlead app restore`."
            yield Problem(f"volume {name}", f"A copy into this volume was interrupted. {advice}")


def _check_hostnames(session: Session, namespace: Namespace, objects: Sequence[Document]) -> Iterator[Problem]:
    """Yield a problem for each hostname that another Ingress serves, as production does for a preview's `x-ports`."""
    wanted = {host for item in objects if item["kind"] == "Ingress" for host in list_hostnames(item)}
    if not wanted:
        return
    if not _list_ingress_classes(namespace):
        advice = "A fleet admin must set `addons.ingress: {hostPorts: true}` in the cluster spec."
        yield Problem(", ".join(sorted(wanted)), f"The cluster has no ingress. {advice}")
    for name in session.own_namespaces or [""]:
        for ingress in replace(namespace, name=name).list_objects("Ingress", ""):
            owner = ingress["metadata"]["namespace"]
            # The ACME issuer's Ingresses only hold the certificates.
            is_own = owner == acme.NAMESPACE or (owner == namespace.name and is_managed(ingress))
            for host in [] if is_own else wanted.intersection(list_hostnames(ingress)):
                advice = "Choose another hostname with `--host`, or delete that Ingress."
                yield Problem(host, f"Ingress {owner}/{get_name(ingress)} serves this hostname. {advice}")


def list_hostnames(ingress: Document) -> list[str]:
    """Return the hostnames whose root path an Ingress serves."""
    rules = get_list(ingress, "spec", "rules")
    paths = ((rule.get("host"), item.get("path")) for rule in rules for item in get_list(rule, "http", "paths"))
    return [host for host, path in paths if host and path in (None, "", "/")]
