"""The services of fairlead.api.v1, by what clients call them."""

SERVICES = {
    "clusters": "clusters/ClusterService",
    "nodes": "nodes/NodeService",
    "tokens": "nodes/TokenService",
    "events": "events/EventService",
    "operations": "operations/OperationService",
    "fleet": "fleet/FleetService",
    "snapshots": "snapshots/SnapshotService",
    "relays": "relays/RelayService",
    "docker": "docker/DockerService",
    "images": "images/ImageService",
    "registries": "registries/RegistryService",
    "people": "people/PeopleService",
    "audit": "audit/AuditService",
    "web": "web/WebService",
}
"""Attribute of a client → file and service of fairlead.api.v1."""


WITHOUT_A_CONTEXT = ("InvitationService",)
"""Not at the fleet's port but where servers join, for who has no certificate yet: no client has them."""
