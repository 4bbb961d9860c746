"""Converts a release record of format 1, which has no roles, when it is read."""

from __future__ import annotations

from dataclasses import replace

from fairlead_cli.deploy.decisions.releases import ProjectRelease
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import (
    SERVICE_LABEL,
    get_label,
    get_pod_template,
    is_one_time_service,
    to_object_name,
)
from fairlead_cli.deploy.translation.roles import WriterFacts
from fairlead_cli.deploy.translation.services import ROLE_LABEL, Role
from fairlead_cli.deploy.translation.writers import add_labels, list_written_claims, make_single_writer


def add_roles(release: ProjectRelease) -> ProjectRelease:
    """Return a release with roles and single writers. A service whose role is not certain becomes a store."""
    images = {to_object_name(name): image for name, image in release.images.items()}
    own = (item for item in release.objects if item["kind"] == "Ingress" or is_one_time_service(item))
    own_images = {images[get_label(item, SERVICE_LABEL)].source for item in own}

    def convert(document: Document) -> Document:
        if document["kind"] == "CronJob" or is_one_time_service(document):
            return add_labels(document, {ROLE_LABEL: (Role.JOB if document["kind"] == "Job" else Role.CRON).value})
        if document["kind"] != "Deployment":
            return document
        if not list_written_claims(document):
            return add_labels(document, {ROLE_LABEL: Role.APP.value})
        image = images[get_label(document, SERVICE_LABEL)]
        facts = WriterFacts(bool(image.built_id) or image.source in own_images, bool(image.config.get("Volumes")))
        if document["spec"]["replicas"] == 1:
            template = make_single_writer(get_pod_template(document))
            document = {**document, "spec": {**document["spec"], "template": template}}
        return add_labels(document, {ROLE_LABEL: (facts.choose_role() or Role.STORE).value})

    return replace(release, stages=[list(map(convert, stage)) for stage in release.stages])
