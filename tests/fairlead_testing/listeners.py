"""The access matrix of Fairlead's listeners: which certificates from the fleet's CA each listener accepts.

`unit/api/test_listeners.py` fails for a listener or role that is missing here, and generates the reference page.
`integration/controller_serve/test_listener_access.py` calls the real listeners with each kind of certificate.
"""

from __future__ import annotations

from dataclasses import dataclass

USERS = ("tenant-read-only", "tenant-developer", "tenant-admin", "viewer", "planner", "operator", "admin")
"""Written out, so that a new role requires a decision for each listener."""
NODES = ("agent",)
REVOKED = ("revoked user", "removed node")
CALLERS = (*USERS, *NODES, *REVOKED)


@dataclass(frozen=True)
class Listener:
    """A listener, the callers that it serves for their certificate, and what it offers without a certificate."""

    name: str
    port: str
    callers: tuple[str, ...]
    without_certificate: str = "Nothing"


ENROLLMENT = Listener(
    "Enrollment", "7070", NODES, "Enrollment and logins with a token or single sign-on, takeover queries"
)
USER_API = Listener("API for users", "7071", USERS)
AGENT_API = Listener("API for agents", "7071", NODES)
VOLUME_REPOSITORIES = Listener("Repositories of volume backups", "7071", NODES)
REGISTRY = Listener("Fleet registry", "7072", NODES, "The agent image and the join script, by digest")
SEED = Listener("Seed", "7073", NODES)
DASHBOARD = Listener("Dashboard and metrics", "`--web-port`", (), "Access with a session or token")
HEALTH = Listener("Health checks", "`--health-port`", (), "Health checks and process metrics")
LISTENERS = (ENROLLMENT, USER_API, AGENT_API, VOLUME_REPOSITORIES, REGISTRY, SEED, DASHBOARD, HEALTH)

_UNIX_SOCKET = "a Unix socket without TLS"
_LOCAL_PORT = "a port on the user's workstation, without TLS"
_POD_PORT = "a pod's port, without the fleet's CA"
SOURCES: dict[str, tuple[Listener | str, ...]] = {
    "agent/fairlead_agent/images/seed_files.py": (SEED,),
    "agent/fairlead_agent/pod_network/endpoint.py": ("the port for connectivity checks, without TLS",),
    "agent/fairlead_agent/volumes/restic.py": (_UNIX_SOCKET,),
    "cli/fairlead_cli/commands/access/loopback.py": (_LOCAL_PORT,),
    "cli/fairlead_cli/connection/port_forward.py": (_LOCAL_PORT,),
    "cli/fairlead_cli/install/access.py": ("a test for a free loopback port, which closes at once",),
    "controller/fairlead_controller/images/registry_access.py": (_UNIX_SOCKET,),
    "controller/fairlead_controller/images/registry_process.py": (REGISTRY,),
    "controller/fairlead_controller/process/leadership/health.py": (HEALTH, HEALTH),
    "controller/fairlead_controller/process/listeners.py": (ENROLLMENT, USER_API),
    "controller/fairlead_controller/volumes/repositories/local_restic.py": (_UNIX_SOCKET,),
    "controller/fairlead_controller/web/site.py": (DASHBOARD, _UNIX_SOCKET),
    "deploy/images/go/acme-issuer/main.go": (_POD_PORT,),
    "deploy/images/go/image-service/image_service.go": (_UNIX_SOCKET,),
    "deploy/images/go/ingress-gate/gate.go": (_POD_PORT,),
    "deploy/images/go/ingress-gate/health.go": (_POD_PORT,),
    "deploy/images/go/network-policies/main.go": ("a loopback port for health checks, without TLS",),
}
"""For each call that opens a listener, by file: its row, or the reason that it needs none."""
