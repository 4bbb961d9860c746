"""Makes a project a tenant for `fairlead user create --project`.

A credential that can create pods and Ingresses is confined only by a tenant's restrictions. The tenant is added to the
cluster's stored spec, so other edits in the user's file stay unapplied. After Ctrl-C, the latest revision has the
tenant already. The next run then updates the file and waits for that revision.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from fairlead.api.v1 import clusters_pb2, nodes_pb2, operations_pb2, people_pb2, tenants_pb2
from fairlead.client.source import build_source
from fairlead_cli.connection.client import PLAN_TIMEOUT_SECONDS
from fairlead_cli.connection.lookup import get_cluster, list_nodes
from fairlead_cli.deploy.session import open_session
from fairlead_cli.deploy.translation.isolation import POLICY
from fairlead_cli.deploy.translation.objects import get_name
from fairlead_cli.deploy.translation.translate import choose_namespace
from fairlead_cli.framework.bundle_check import ClusterPlan
from fairlead_cli.framework.operation import OperationRun, format_command, handle_interrupt
from fairlead_cli.framework.options import get_global_options, run_with_client
from fairlead_cli.framework.prompts import require_consent
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.own_tenant import find_own_tenant
from fairlead_cli.render.console import print_err
from fairlead_cli.render.plans import format_plan_changes, has_changes
from fairlead_cli.update.spec_file import write_tenant
from fairlead_wire.errors import Invalid, Problem, Refused
from fairlead_wire.kubernetes.network_isolation import POLICY_PREFIX, TENANT_POLICY, is_confined
from fairlead_wire.kubernetes.object_fields import get_list
from fairlead_wire.kubernetes.spec_text import format_value, read_written_value, write_setting
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import TenantScope

MAX_PODS = 200
_MIN_CPUS = 16
_DEFAULT_NODE_MEMORY_MIB = 4096
_FIXED_SETTINGS = {
    "storage": "500Gi",
    "pods": MAX_PODS,
    "images": "100Gi",
    **dict.fromkeys(("scratch", "volumeSizes", "maxObjectSize"), "unlimited"),
}
_FORMER_TENANT_CHECK = "former-tenant"
"""The prompt overrides this check, because the credential is meant for the existing namespace."""
_HARMFUL_IMPACTS = ("workload-rejected", "object-rejected", "quota-exceeded", "unknown")
_ESCAPE_IMPACTS = ("ingress-collision", "network-policy-conflict", "access-remains")


@dataclass(frozen=True)
class ProjectTenant:
    """The tenant of one project, which may not exist yet. `spec_file` is the user's copy of the cluster's spec."""

    run: OperationRun
    scope: TenantScope
    domains: Sequence[str]
    spec_file: Path

    def ensure(self, yes: bool, dry_run: bool) -> None:
        """Add the tenant if it is missing, and wait for it. Raises `Refused` if a credential would not be confined."""
        request = tenants_pb2.ListTenantsRequest(cluster=f"clusters/{self.scope.cluster}")
        tenants = run_with_client(
            self.run.context, lambda client: client.pages(client.tenants.ListTenants, request, "tenants")
        )
        tenant = next((item for item in tenants if self.scope.name in item.namespaces), None)
        if tenant is not None:
            self._require_matching(tenant)
        if find_own_tenant(contexts.find(get_global_options(self.run.context).context)):
            return  # A tenant's admin cannot read the spec.
        # This call denies an admin of one cluster, who could add the tenant but not create the credential.
        self.run.call(lambda client: client.people.ListPeople, people_pb2.ListPeopleRequest(page_size=1))
        cluster = run_with_client(self.run.context, partial(get_cluster, name=self.scope.cluster))
        if tenant is None:
            replace(self, domains=self.domains or self._read_hostnames())._add(cluster, yes, dry_run)
        elif not dry_run:
            self._resume(cluster)

    def _read_hostnames(self) -> list[str]:
        """Return the hostnames that the project serves now."""
        name = choose_namespace(self.scope.name)
        namespace = open_session(self.run.context, self.scope.cluster).open_namespace(name)
        rules = (rule for item in namespace.list_objects("Ingress", "") for rule in get_list(item, "spec", "rules"))
        return sorted({rule["host"].removeprefix("*.") for rule in rules if rule.get("host")})

    def _require_matching(self, tenant: tenants_pb2.Tenant) -> None:
        if others := [namespace for namespace in tenant.namespaces if namespace != self.scope.name]:
            raise Refused(
                f"Project {self.scope.name} belongs to tenant {tenant.name}, so the credential would also reach these "
                f"namespaces: {', '.join(others)}.",
                f"To allow that, use `--role developer --tenant {tenant.name}` instead of --project.",
            )
        if missing := [domain for domain in self.domains if not _is_within(domain, tenant.domains)]:
            raise Refused(
                f"Tenant {tenant.name} already exists, and cannot use {', '.join(missing)}.",
                f"Extend spec.tenants.{tenant.name}.domains, and run `{self.run.program} apply`.",
            )

    def _add(self, cluster: clusters_pb2.Cluster, yes: bool, dry_run: bool) -> None:
        if has_changes(self._plan_stored_spec(cluster)[1]):
            raise self._build_pending_error()
        nodes = run_with_client(self.run.context, partial(list_nodes, cluster=self.scope.cluster))
        settings = {"domains": list(self.domains), **_compute_quota(nodes), **_FIXED_SETTINGS}
        source, plan = self._plan(cluster, write_setting(cluster.spec_yaml, ("tenants", self.scope.name), settings))
        # The quota exceeds the nodes on purpose, and the namespace is expected to exist.
        expected = {("quota-exceeded", f"cluster/{self.scope.cluster}")}
        expected.add(("protection-removed", f"namespace/{self.scope.name}"))
        replaced = self._list_replaced_policies(plan)
        impacts = [impact for impact in plan.impacts if (impact.kind, impact.subject) not in expected | replaced]
        if problems := [Problem("", impact.message) for impact in impacts if _is_unsafe(impact)]:
            raise Refused(
                f"As a tenant, project {self.scope.name} could stop working or affect others. Nothing was changed.",
                "Fix these problems, and pass each of the project's hostnames in --domain. To accept a problem, add "
                f"{self._format_entry(settings)}, run `{self.run.program} apply`, and repeat this command.",
                problems,
                Reason.CHECKS_FAILED,
            )
        if yes and (inherited := [item.reason for item in plan.findings if item.check == _FORMER_TENANT_CHECK]):
            raise Refused(
                f"{inherited[0]} Nothing was changed.",
                "If the project belongs to the same team, repeat this command without --yes, and confirm it.",
                reason=Reason.CHECKS_FAILED,
            )
        del plan.impacts[:]
        plan.impacts.extend(impacts)
        heading = f"Plan for cluster {self.scope.cluster}"
        print_err("\n".join((heading, *format_plan_changes(plan), "", *self._describe_effects(cluster), "")))
        if dry_run:
            return
        if not yes:
            require_consent(f"Add tenant {self.scope.name} to cluster {self.scope.cluster}?")
        self._apply(cluster, source, plan)
        if replaced:
            self._delete_open_policies()

    def _list_replaced_policies(self, plan: ClusterPlan) -> set[tuple[str, str]]:
        """Return the kind and the subject of each conflict with a policy of `fairlead deploy`."""
        prefix = f"networkpolicy/{self.scope.name}/{POLICY_PREFIX}"
        return {(impact.kind, impact.subject) for impact in plan.impacts if impact.subject.startswith(prefix)}

    def _delete_open_policies(self, *, is_applied: bool = True) -> None:
        """Delete the project's NetworkPolicies that would weaken the tenant's, once the tenant's policy exists."""
        namespace = open_session(self.run.context, self.scope.cluster).open_namespace(self.scope.name)
        if not is_applied and namespace.get(POLICY, TENANT_POLICY) is None:
            return
        policies = [item for item in namespace.list_objects(POLICY, "") if get_name(item).startswith(POLICY_PREFIX)]
        opened = [policy for policy in policies if not is_confined(policy)]
        for policy in opened:
            namespace.delete(POLICY, get_name(policy))
        if opened and len(opened) < len(policies):
            print_err("Warning: `networks` does not isolate the project's services until you deploy it again.")

    def _describe_effects(self, cluster: clusters_pb2.Cluster) -> list[str]:
        name = self.scope.name
        # The plan checks only the hostnames of Ingresses, but the sites include those of HTTPRoutes.
        sites = [site.hostname for site in cluster.applications.sites if _is_within(site.hostname, self.domains)]
        existing = f" They include these sites: {', '.join(sites)}." if sites else ""
        return [
            f"Project {name} becomes a tenant:",
            f"  - The credential can read and change the workloads, Secrets and volumes of namespace {name}.",
            f"  - It can publish these domains and their subdomains: {', '.join(self.domains) or 'none'}.{existing}",
            "  - The project's pods can no longer connect to private networks or other namespaces, and other "
            "namespaces cannot connect to them, not even through an external network.",
            f"    To allow a private network, add its CIDR to spec.tenants.{name}.reach.",
        ]

    def _resume(self, cluster: clusters_pb2.Cluster) -> None:
        """Complete the latest revision if it changed the tenant. A rotation does not wait for other changes."""
        lookup = clusters_pb2.GetRevisionRequest(cluster=cluster.name, number=cluster.revision)
        changes = self.run.call(lambda client: client.clusters.GetRevision, lookup).revision.changes
        if not any(path.startswith(f"spec.tenants.{self.scope.name}.") for path in changes):
            self._delete_open_policies(is_applied=False)
            return
        request = operations_pb2.ListOperationsRequest(cluster=cluster.name, page_size=1)
        latest = self.run.call(lambda client: client.operations.ListOperations, request).operations
        unfinished = (operations_pb2.OPERATION_STATE_RUNNING, operations_pb2.OPERATION_STATE_FAILED)
        if any(item.kind == operations_pb2.OPERATION_KIND_APPLY and item.state in unfinished for item in latest):
            self._apply(cluster, *self._plan_stored_spec(cluster))
        elif self.spec_file.exists():
            self._write_file(cluster, cluster.spec_yaml)
        self._delete_open_policies()

    def _plan_stored_spec(self, cluster: clusters_pb2.Cluster) -> tuple[clusters_pb2.ClusterSource, ClusterPlan]:
        """Plan the stored spec with this machine's files. Raises `Refused` if that would create a new revision."""
        try:
            source, plan = self._plan(cluster, cluster.spec_yaml)
        except Invalid as error:
            message = f"Cannot plan the spec of cluster {self.scope.cluster} with the files beside {self.spec_file}."
            next_step = "Pass the path of the cluster's spec file in -f."
            raise Invalid(f"{message} {error.message}", next_step, error.problems, error.reason) from None
        if not plan.unchanged:
            raise self._build_pending_error()
        return source, plan

    def _build_pending_error(self) -> Refused:
        return Refused(
            f"Cluster {self.scope.cluster} has other pending changes, such as new defaults or edited manifests. "
            "Nothing was changed.",
            f"Review them with `{self.run.program} plan -f {self.spec_file}`, apply them, and repeat this command.",
            reason=Reason.CHANGES_PENDING,
        )

    def _plan(self, cluster: clusters_pb2.Cluster, text: str) -> tuple[clusters_pb2.ClusterSource, ClusterPlan]:
        request = clusters_pb2.PlanClusterRequest(source=build_source(text, self.spec_file))
        plan: ClusterPlan = self.run.call(lambda client: client.clusters.PlanCluster, request, PLAN_TIMEOUT_SECONDS)
        if plan.base_revision != cluster.revision:
            message = f"Another change to cluster {self.scope.cluster} was applied while this command ran."
            raise Refused(message, "Run the command again.", reason=Reason.PLAN_CHANGED)
        for finding in plan.findings:
            if finding.check == _FORMER_TENANT_CHECK:
                finding.severity = nodes_pb2.SEVERITY_WARNING
                finding.cure = "If the project belongs to another team, cancel, and choose another name."
        return request.source, plan

    def _apply(self, cluster: clusters_pb2.Cluster, source: clusters_pb2.ClusterSource, plan: ClusterPlan) -> None:
        skipped = {finding.check for finding in plan.findings} & {_FORMER_TENANT_CHECK}
        request = clusters_pb2.ApplyClusterRequest(source=source, pin=plan.pin, skip_checks=skipped)
        with handle_interrupt(format_command(self.run.context), note="The credential was not created yet."):
            response = self.run.call(lambda client: client.clusters.ApplyCluster, request, PLAN_TIMEOUT_SECONDS)
            self._write_file(cluster, source.spec_yaml)
            self.run.follow(response.operation)

    def _write_file(self, cluster: clusters_pb2.Cluster, applied: str) -> None:
        settings = read_written_value(applied, "tenants", self.scope.name)
        if write_tenant(self.spec_file, cluster.spec_yaml, self.scope.name, settings):
            print_err(f"{self.spec_file} has tenant {self.scope.name}. Update other copies of the spec too.")
        else:
            print_err(f"Add {self._format_entry(settings)}, or the next `apply` reverts or deletes the tenant.")

    def _format_entry(self, settings: object) -> str:
        return f"`{self.scope.name}: {format_value(settings)}` to spec.tenants in the cluster's spec file"


def _compute_quota(nodes: Sequence[nodes_pb2.Node]) -> dict[str, object]:
    """Return a quota that covers all CPUs, and lets each container use the memory of a whole node, as before."""
    memory_mib = max((node.memory_bytes >> 20 for node in nodes), default=0) or _DEFAULT_NODE_MEMORY_MIB
    return {
        "cpu": max(sum(node.cpus for node in nodes), _MIN_CPUS),
        "memory": f"{memory_mib * MAX_PODS}Mi",
        "defaultMemoryLimit": f"{memory_mib}Mi",
    }


def _is_unsafe(impact: clusters_pb2.Impact) -> bool:
    """Return whether an effect of a plan can harm the running project, or lets the credential affect others."""
    if impact.subject.startswith("rolebinding/") and impact.kind == "access-remains":
        return False  # The binding gives other users access to the project, and the plan warns about that.
    return impact.outage or impact.kind in (*_HARMFUL_IMPACTS, *_ESCAPE_IMPACTS)


def _is_within(hostname: str, domains: Iterable[str]) -> bool:
    return any(f".{hostname}".endswith(f".{domain}") for domain in domains)
