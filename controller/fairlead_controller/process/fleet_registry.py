"""Runs the fleet's registry with a certificate for every address that can lead to this controller."""

from __future__ import annotations

from pathlib import Path

from fairlead_controller.api.dependencies import ApiDependencies, get_agent_image
from fairlead_controller.dispatch.endpoints import EndpointPublisher
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.images.registry_process import RegistryProcess, RegistryProcessConfig
from fairlead_controller.pki.fleet_ca import issue_registry_certificate
from fairlead_controller.pki.signing import IssueStamp
from fairlead_controller.wiring.config import ServeConfig, format_endpoint
from fairlead_wire.images.references import get_repository
from fairlead_wire.security.channels import Credentials
from fairlead_wire.security.identity import encode_key_pem, generate_key


def build_registry_process(
    config: ServeConfig, program: Path, images: StoredImages, endpoints: EndpointPublisher, deps: ApiDependencies
) -> RegistryProcess:
    """Return the registry process, which restarts when the fleet CA changes or the fleet gets a new address."""
    trust = deps.fleet_trust
    certified_hosts: set[str] = set()

    def issue_credentials() -> Credentials:
        assert trust.current is not None  # loaded before the listeners open
        assert endpoints.fleet is not None
        key = generate_key()
        hosts = endpoints.registry_hosts
        stamp = IssueStamp.generate(deps.clock)
        certified_hosts.clear()
        certified_hosts.update(hosts)
        chain = issue_registry_certificate(trust.current.serving, endpoints.fleet.id, hosts, key.public_key(), stamp)
        return Credentials(endpoints.fleet.id, trust.current.bundle, chain, encode_key_pem(key))

    def get_address() -> str:
        return format_endpoint(endpoints.registry_host, config.registry_port)

    def announce_registry(address_at_start: str) -> None:
        """Announce the registry's current address, or that it is not running if `address_at_start` is empty."""
        images.set_registry_endpoint(get_address() if address_at_start else "")

    def follow_endpoints() -> None:
        if not certified_hosts.issuperset(endpoints.registry_hosts):
            registry.restart()
        elif images.registry:
            images.set_registry_endpoint(get_address())

    async def is_enrolled(node_id: str) -> bool:
        node = await deps.store.get_node(node_id)
        return node is not None and not node.revoked

    def set_restricted(is_restricted: bool) -> None:
        deps.registry_status.unrestricted_program = "" if is_restricted else str(program)

    repository = get_repository(get_agent_image())
    settings = RegistryProcessConfig(
        program,
        images.directory,
        config.listen,
        config.registry_port,
        get_address(),
        issue_credentials,
        is_enrolled,
        repository,
    )
    registry = RegistryProcess(settings, announce_registry, images.set_anonymous_pulls, set_restricted)
    trust.on_ca_change(lambda _: registry.restart())
    endpoints.on_change(follow_endpoints)
    return registry
