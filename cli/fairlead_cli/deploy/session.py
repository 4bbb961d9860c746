"""Connects to a cluster with the user's own Kubernetes credential, and reads and writes one project's objects."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import typer

from fairlead.api.v1 import kubeconfigs_pb2, tenants_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import API_VERSIONS, MANAGED, get_name
from fairlead_cli.framework.cluster_argument import find_only_cluster
from fairlead_cli.framework.options import get_global_options, run_with_client
from fairlead_cli.kubeconfigs.api_client import PATIENCE_SECONDS, ApiAccess, ApiClient, ApiError
from fairlead_cli.kubeconfigs.credential_fallback import find_fallback, is_outage
from fairlead_cli.kubeconfigs.kubeconfig_file import get_servers
from fairlead_cli.kubeconfigs.kubernetes_access import AccessRequest
from fairlead_cli.kubeconfigs.routes import build_route, list_other_addresses
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.own_tenant import find_own_tenant
from fairlead_cli.local_state.recovery_files import list_clusters
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import Denied, FairleadError, Refused
from fairlead_wire.kubernetes.object_fields import get_list
from fairlead_wire.protocol.projects import MANAGER
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import build_csr, encode_key_pem, generate_key

RENEWAL_FRACTION = 0.5
_PLURALS = {"Ingress": "ingresses", "NetworkPolicy": "networkpolicies"}


@dataclass(frozen=True)
class Session:
    """A user's connection to one cluster. The controller is not needed for `api`.

    `own_namespaces` has the namespaces of a tenant's member, and is empty for other users. A session without
    `has_controller` uses the emergency kubeconfig.
    """

    context: typer.Context
    access: AccessRequest
    user: str
    api: ApiClient
    own_namespaces: Sequence[str] = ()
    has_controller: bool = True

    def open_namespace(self, name: str) -> Namespace:
        """Return the namespace of a project. Raises `Refused` if it does not belong to a member's tenant."""
        if self.own_namespaces and name not in self.own_namespaces:
            raise Refused(
                f"Project {name} needs the namespace {name}, but your tenant has {', '.join(self.own_namespaces)}.",
                f"Add `-p {self.own_namespaces[0]}`, or ask a fleet admin to extend the tenant's `namespaces`.",
                reason=Reason.RELEASE_REJECTED,
            )
        return Namespace(self.api, name)


@dataclass(frozen=True)
class Namespace:
    """The objects in one namespace, or in all if `name` is empty. `check_lock` runs before each change."""

    api: ApiClient
    name: str
    check_lock: Callable[[], None] = field(default=lambda: None)

    def format_path(self, kind: str, name: str = "", **query: object) -> str:
        """Return the API path of a collection or an object. `name` can end with a subresource."""
        version = API_VERSIONS[kind]
        scope = f"/namespaces/{self.name}" if self.name and kind != "Namespace" else ""
        collection = (
            f"{'/apis' if '/' in version else '/api'}/{version}{scope}/{_PLURALS.get(kind, f'{kind.lower()}s')}"
        )
        return collection + (f"/{quote(name)}" if name else "") + (f"?{urlencode(query)}" if query else "")

    def get(self, kind: str, name: str) -> Document | None:
        """Return an object, or None if it does not exist."""
        return self.api.get(self.format_path(kind, name))

    def list_objects(self, kind: str, selector: str = MANAGED) -> list[Document]:
        """Return the objects with these labels. By default, those are the objects of `fairlead deploy`."""
        items = get_list(self.api.get(self.format_path(kind, labelSelector=selector)), "items")
        return [{"apiVersion": API_VERSIONS[kind], "kind": kind, **item} for item in items]

    def apply(self, document: Document, *, is_dry_run: bool = False) -> Document:
        """Create or update an object with a server-side apply, and return the result."""
        query = {"fieldManager": MANAGER, "force": "true"} | ({"dryRun": "All"} if is_dry_run else {})
        path = self.format_path(document["kind"], get_name(document), **query)
        return self._change("PATCH", path, document, "application/apply-patch+yaml")

    def scale(self, deployment: str, replicas: int) -> None:
        """Set the number of a Deployment's pods."""
        self.patch("Deployment", f"{deployment}/scale", {"spec": {"replicas": replicas}})

    def patch(self, kind: str, name: str, patch: Document) -> None:
        """Change some fields of an object."""
        self._change("PATCH", self.format_path(kind, name), patch, "application/merge-patch+json")

    def replace_template(self, workload: Document, template: Document) -> None:
        """Replace a workload's whole pod template. A merge would keep the fields that the new one omits."""
        patch = [{"op": "replace", "path": "/spec/template", "value": template}]
        self._change(
            "PATCH", self.format_path(workload["kind"], get_name(workload)), patch, "application/json-patch+json"
        )

    def delete(self, kind: str, name: str) -> None:
        """Delete an object with its pods, if it exists."""
        try:
            self._change("DELETE", self.format_path(kind, name), {"propagationPolicy": "Background"})
        except ApiError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise

    def _change(self, method: str, path: str, body: object, content_type: str = "application/json") -> Document:
        return self.api.send(method, path, body, content_type, PATIENCE_SECONDS, self.check_lock)


def open_session(context: typer.Context, cluster: str, *, only_reads: bool = False) -> Session:
    """Connect to a cluster, or to the only one. While the controller is down, use the emergency kubeconfig."""
    saved = contexts.find(get_global_options(context).context)
    tenant = find_own_tenant(saved)
    try:
        access = AccessRequest(cluster or find_only_cluster(context), tenant=tenant.name if tenant else "")
        try:
            return run_with_client(context, partial(_connect, context, access))
        except Denied:
            if tenant or not only_reads:
                raise
            return run_with_client(context, partial(_connect, context, replace(access, read_only=True)))
    except FairleadError as error:
        names = [cluster] if cluster else list_clusters(saved)
        if not is_outage(error) or len(names) != 1:
            raise
        emergency = find_fallback(saved, AccessRequest(names[0]), Path("/dev/null"), time.time())
        if emergency is None:
            raise
        print_err(f"Warning: {error.message} Using the emergency certificate in {emergency.path}.")
        keys = ApiAccess(get_servers(emergency.config), emergency.ca_bundle, emergency.certificate, emergency.key)
        user = emergency.subject.removeprefix("fairlead:")
        return Session(context, AccessRequest(names[0]), user, ApiClient(keys), has_controller=False)


async def _connect(context: typer.Context, access: AccessRequest, client: Client) -> Session:
    credential, keys = await _request_certificate(access, client)
    own = (credential.server, *(endpoint.server for endpoint in credential.control_planes))
    servers: dict[str, Any] = {
        address: build_route(address) for address in await list_other_addresses(client, access.cluster, ())
    }
    servers |= {url: {"server": url} for url in own}
    namespaces: Sequence[str] = ()
    if access.tenant:
        listing = await client.call(client.tenants.ListTenants, tenants_pb2.ListTenantsRequest())
        namespaces = [name for tenant in listing.tenants for name in tenant.namespaces]

    def renew() -> ApiAccess:
        try:
            return replace(run_with_client(context, partial(_request_certificate, access))[1], servers=servers)
        except FairleadError as error:
            if not is_outage(error):
                raise
            return replace(api.access, renew_at=time.time() + PATIENCE_SECONDS)  # The certificate is still valid.

    api = ApiClient(replace(keys, servers=servers), renew)
    return Session(context, access, credential.user, api, namespaces)


async def _request_certificate(
    access: AccessRequest, client: Client
) -> tuple[kubeconfigs_pb2.KubernetesCredential, ApiAccess]:
    key = generate_key()
    request = kubeconfigs_pb2.IssueCredentialRequest(
        name=f"clusters/{access.cluster}", csr=build_csr(key), access=access.to_message(), include_endpoints=True
    )
    credential = (await client.call(client.kubeconfigs.IssueCredential, request)).credential
    renew_at = time.time() + credential.ttl_seconds * RENEWAL_FRACTION
    return credential, ApiAccess(
        {}, credential.authority, credential.certificate, encode_key_pem(key).decode(), renew_at
    )
