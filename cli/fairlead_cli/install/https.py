"""Plans `fairlead install --acme` for a spec file or a cluster that already exists.

The setting is written to the user's file, and applied on top of the cluster's current spec. Other edits in the file
therefore stay unapplied, and an outdated file reverts nothing.
"""

from __future__ import annotations

import stat
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from fairlead.api.v1 import clusters_pb2, operations_pb2
from fairlead.client.source import build_source
from fairlead_cli.bringup.fleet import find_unfinished_operation, finish_operation
from fairlead_cli.bringup.processes import StepError
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.connection import request_id
from fairlead_cli.connection.client import PLAN_TIMEOUT_SECONDS
from fairlead_cli.connection.lookup import get_cluster
from fairlead_cli.framework.bundle_check import remove_bundle_findings
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.plans import WORKSTATION, Plan
from fairlead_cli.render.findings import has_errors
from fairlead_cli.render.plans import format_plan_changes
from fairlead_cli.render.rollouts.revisions import list_data_losses
from fairlead_controller.offline.specs import ClusterConfig, parse_spec_text
from fairlead_controller.offline.validation import is_email_address, list_acme_notes
from fairlead_wire.errors import Invalid, Problem, Refused
from fairlead_wire.kubernetes.spec_text import read_written_value, write_setting
from fairlead_wire.reasons import Reason
from fairlead_wire.util.atomic_files import replace_file
from fairlead_wire.util.text_files import read_text

_INGRESS = ("addons", "ingress")
_ACME = (*_INGRESS, "acme")


def validate_email(email: str) -> None:
    """Raise `Invalid` unless the value of --acme is an email address."""
    if not is_email_address(email):
        raise Invalid(f"{email!r} is not an email address.", "Set --acme to the contact address for Let's Encrypt.")


def require_accepted_email(config: ClusterConfig, email: str) -> None:
    """Raise `Invalid` if the CA of the spec would reject the value of --acme, as for an address from an example."""
    if any(list_acme_notes(config)):
        raise Invalid(
            f"Let's Encrypt rejects the domain of {email}. Nothing was changed.",
            "Set --acme to your own email address.",
        )


def enable_https(spec_yaml: str, acme: object) -> str:
    """Return a spec with `acme`, which is an email address or all settings. A new ingress add-on gets host ports."""
    ingress = read_written_value(spec_yaml, *_INGRESS)
    if not isinstance(ingress, dict):
        return write_setting(spec_yaml, _INGRESS, {"acme": acme} if ingress else {"hostPorts": True, "acme": acme})
    if ingress.get("enabled", True) is not True:
        spec_yaml = write_setting(spec_yaml, (*_INGRESS, "enabled"), True)
    if isinstance(acme, str) and isinstance(ingress.get("acme"), dict):  # the ACME directory stays
        is_set = ingress["acme"].get("email") == acme
        return spec_yaml if is_set else write_setting(spec_yaml, (*_ACME, "email"), acme)
    return spec_yaml if ingress.get("acme") == acme else write_setting(spec_yaml, _ACME, acme)


def add_file_step(plan: Plan, path: Path, text: str) -> None:
    """Add the step that writes the spec with the ACME setting, unless the file already has that text."""
    original = read_text(path, "#") if path.exists() else None

    def write(report: ReportStatus) -> str:
        if original is None:
            replace_file(path, text.encode(), 0o644)
        elif read_text(path, "#") == original:
            replace_file(path.resolve(), text.encode(), stat.S_IMODE(path.stat().st_mode))
        else:
            raise StepError(f"{path} was edited while this command ran", "Run the command again")
        return str(path)

    if text != original:
        change = f"write the cluster's spec to {path}" if original is None else f"set {'.'.join(_ACME)} in {path}"
        plan.add("Spec", write, *plan.titles, on=WORKSTATION, change=change)


@dataclass(frozen=True)
class HttpsChange:
    """The text for the user's file, and the spec to apply to a cluster at `revision`."""

    path: Path
    file_text: str
    spec_yaml: str
    revision: int
    is_applied: bool

    def add_step(self, plan: Plan, access: FleetAccess) -> None:
        """Add the cluster's plan to the preview, and the step that applies it. Raises `Refused` if that is not safe."""
        if self.is_applied:
            return
        source = build_source(self.spec_yaml, self.path)
        request = clusters_pb2.PlanClusterRequest(source=source, skip_checks=access.target.skipped_checks)
        response = access.run(lambda client: client.call(client.clusters.PlanCluster, request, PLAN_TIMEOUT_SECONDS))
        remove_bundle_findings(response)  # an earlier step imports the images
        self._require_safe_plan(response, access.skipped_checks)
        plan.preview.append("\n".join((f"Plan for cluster {access.cluster}:", *format_plan_changes(response))))
        change = f"apply {'.'.join(_ACME)}, which accepts the terms of service of the certificate authority"
        plan.add(
            "HTTPS",
            lambda report: self._apply(source, access, report),
            *plan.titles,
            on=f"Cluster {access.cluster}",
            change=change,
        )

    def _require_safe_plan(self, response: clusters_pb2.PlanClusterResponse, skipped: Collection[str]) -> None:
        if losses := list_data_losses(response):
            raise Refused(
                f"Applying the spec has other effects. {' '.join(losses)} Nothing was changed.",
                f"Run `fairlead plan -f {self.path}`, and apply or revert those changes first.",
            )
        if errors := [item for item in response.findings if has_errors([item]) and item.check not in skipped]:
            raise Refused(
                "The cluster failed these checks. Nothing was changed.",
                "Fix the problems, and run the command again.",
                [Problem(f"{item.node} ({item.check})", f"{item.reason} {item.cure}") for item in errors],
                Reason.CHECKS_FAILED,
            )

    def _apply(self, source: clusters_pb2.ClusterSource, access: FleetAccess, report: ReportStatus) -> str:
        # A pin cannot protect the plan, because the imported images change it.
        if access.run(lambda client: get_cluster(client, access.cluster)).revision != self.revision:
            raise StepError("another spec was applied while this command ran", "Run the command again")
        request = clusters_pb2.ApplyClusterRequest(
            source=source, request_id=request_id.allocate_for_mutation(), skip_checks=access.target.skipped_checks
        )
        response = access.run(
            lambda client: client.call_again(client.clusters.ApplyCluster, request, PLAN_TIMEOUT_SECONDS)
        )
        access.target.on_submit(response)
        finish_operation(access.target, response.operation, None, report)
        return f"applied revision {response.revision}"


def build_https_change(access: FleetAccess, path: Path, email: str) -> HttpsChange:
    """Return the change for an existing cluster.

    A cluster that has ACME settings gets only the email address. Another directory from an outdated file would replace
    all its certificates.
    """
    cluster = access.run(lambda client: get_cluster(client, access.cluster))
    file_text = read_text(path, "#") if path.exists() else cluster.spec_yaml
    current = read_written_value(cluster.spec_yaml, *_ACME)
    if current and not read_written_value(file_text, *_ACME):
        file_text = enable_https(file_text, current)
    file_text = enable_https(file_text, email)
    spec_yaml = enable_https(cluster.spec_yaml, email if current else read_written_value(file_text, *_ACME))
    is_applied = spec_yaml == cluster.spec_yaml and not _has_unfinished_change(cluster, access)
    if parse_spec_text(file_text) == parse_spec_text(spec_yaml):  # only comments or spellings differ
        spec_yaml = file_text
    return HttpsChange(path, file_text, spec_yaml, cluster.revision, is_applied)


def _has_unfinished_change(cluster: clusters_pb2.Cluster, access: FleetAccess) -> bool:
    """Return whether applying the spec again resumes something. The creation and upgrades have their own commands."""
    operation = find_unfinished_operation(access.target) if cluster.revision > 1 else None
    if operation is None:
        return False
    return operation.kind == operations_pb2.OPERATION_KIND_APPLY and not operation.HasField("rolling")
