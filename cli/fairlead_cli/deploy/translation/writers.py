"""Finds the writers of volumes, and keeps Kubernetes from running two pods of a single writer."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping

from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import SERVICE_LABEL, get_label, get_pod_template
from fairlead_wire.kubernetes.object_fields import get_controller, get_field, get_list

WRITER_LABEL = "fairlead.dev/single-writer"
"""Has the service's name, on a pod that must be the only one of its service."""
JOB_NAME = re.compile(r".+--r[0-9]+")
"""The name of a release's Job. No service's name has two hyphens in a row."""
_WHOLE_CLUSTER = "kubernetes.io/os"
"""All nodes have the same value of this label. A shared volume can be mounted on any of them."""

Writer = tuple[str, str]
"""The kind of a workload, and its service."""


def list_written_claims(document: Document) -> set[str]:
    """Return the PersistentVolumeClaims to which the main container of a pod, a template or a workload can write."""
    spec = (get_pod_template(document) or document).get("spec")
    mounts = (mount for container in get_list(spec, "containers")[:1] for mount in get_list(container, "volumeMounts"))
    written = {mount["name"] for mount in mounts if not mount.get("readOnly")}
    volumes = (volume for volume in get_list(spec, "volumes") if volume["name"] in written)
    return set(filter(None, (get_field(volume, "persistentVolumeClaim", "claimName") for volume in volumes)))


def identify_writer(document: Document) -> Writer:
    """Return the workload to which an object belongs. A service that changes its kind becomes another writer."""
    owner = get_controller(document) if document["kind"] == "Pod" else {"kind": document["kind"]}
    kind = owner.get("kind", "")
    if kind == "Job" and document["kind"] == "Pod" and not JOB_NAME.fullmatch(owner["name"]):
        kind = "CronJob"
    return ("Deployment" if kind == "ReplicaSet" else kind), get_label(document, SERVICE_LABEL)


def map_writers(documents: Iterable[Document]) -> defaultdict[str, set[Writer]]:
    """Return the writers of each claim."""
    writers = defaultdict(set)
    for document in documents:
        for claim in list_written_claims(document):
            writers[claim].add(identify_writer(document))
    return writers


def make_single_writer(template: Document) -> Document:
    """Return a pod template whose pod is not scheduled until its predecessor is gone.

    The strategy `Recreate` covers only updates. A deleted or evicted pod is replaced while it still shuts down.
    """
    label = {WRITER_LABEL: get_label(template, SERVICE_LABEL)}
    term = {"labelSelector": {"matchLabels": label}, "topologyKey": _WHOLE_CLUSTER}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    return {**add_labels(template, label), "spec": {**template["spec"], "affinity": affinity}}


def add_labels(document: Document, labels: Mapping[str, str]) -> Document:
    """Return an object or a pod template with these labels."""
    metadata = document["metadata"]
    return {**document, "metadata": {**metadata, "labels": {**metadata["labels"], **labels}}}
