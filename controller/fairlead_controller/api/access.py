"""Role-based access rules for every RPC. A method without a rule is denied to everyone.

Every method of the user API and the agent API is listed, even if no role may call it. A test compares the table with
the protobuf descriptors, so a new method cannot be forgotten.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass
from enum import Enum

from fairlead_controller.model.security.credentials import HeldCertificate
from fairlead_wire.errors import Denied
from fairlead_wire.protocol.docker_calls import NEEDS_WRITE_ACCESS
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import TENANT_ROLES, USER_ROLES, Principal, Role
from fairlead_wire.security.sso import is_sso_name

NO_ROLES: frozenset[Role] = frozenset()
AGENTS = frozenset({Role.AGENT})
ADMINS = frozenset({Role.ADMIN})
OPERATORS = ADMINS | {Role.OPERATOR}
PLANNERS = OPERATORS | {Role.PLANNER}
VIEWERS = PLANNERS | {Role.VIEWER}
TENANT_ADMINS = frozenset({Role.TENANT_ADMIN})
DEVELOPERS = TENANT_ADMINS | {Role.TENANT_DEVELOPER}
MEMBERS = DEVELOPERS | {Role.TENANT_READ_ONLY}
"""The tenant roles. The handler of an RPC that allows one must limit the call to the caller's tenant."""
ALL_USERS = VIEWERS | MEMBERS
ALL_ROLES = ALL_USERS | AGENTS
LOG_READERS = OPERATORS
"""The roles that can read the logs of containers, and therefore excerpts of them."""


class ClusterScope(Enum):
    """How an RPC is restricted for a user whose role applies only to specific clusters."""

    FLEET = "no"
    NAMED = "own clusters only"
    """The request names a cluster or one of its resources. The authorizer looks up the cluster."""
    SPEC = "specs of own clusters only"
    """The request contains a spec. `spec_sources` calls `require_cluster_access` once it has read the cluster name."""
    FILTERED = "filtered to own clusters"
    SELF = "yes"


@dataclass(frozen=True)
class AccessRule:
    """The access rule of one RPC: the roles that may call it, its cluster scope, and what it records."""

    roles: frozenset[Role]
    scope: ClusterScope = ClusterScope.FLEET
    event: str = ""
    """The kind of event that the RPC's handler records. Empty if it records none."""
    sensitive: bool = False
    """Whether the RPC handles credentials or may return secrets, so it is audited even without an event."""
    allows_sso: bool = True
    """False if the RPC would let a single sign-on user keep access after the session expires."""
    allows_credentials: bool = True
    """False if the RPC would let a CI credential keep access after it expires."""

    @property
    def audited(self) -> bool:
        """Whether every call is written to the audit log. For other RPCs, only denied calls are."""
        return self.sensitive or bool(self.event)


FLEET, NAMED, SPEC, FILTERED, SELF = ClusterScope
SENSITIVE_DOCKER_METHODS = ("ReadLogs", "InspectDocker")

_RULES_BY_SERVICE: Mapping[str, Mapping[str, AccessRule]] = {
    "fairlead.api.v1.ClusterService": {
        "ValidateCluster": AccessRule(PLANNERS, SPEC),
        "PlanCluster": AccessRule(PLANNERS, SPEC),
        "ApplyCluster": AccessRule(ADMINS, SPEC, event="revision-accepted"),
        "GetCluster": AccessRule(VIEWERS, NAMED),
        "ListClusters": AccessRule(VIEWERS, FILTERED),
        "DeleteCluster": AccessRule(ADMINS, NAMED, event="deletion-accepted"),
        "IssueKubeconfig": AccessRule(ADMINS, NAMED, event="kubeconfig-issued"),
        "PauseRollout": AccessRule(OPERATORS, NAMED, event="rollout-paused"),
        "ResumeRollout": AccessRule(OPERATORS, NAMED, event="rollout-resumed"),
        "ListRevisions": AccessRule(VIEWERS, NAMED),
        "GetRevision": AccessRule(VIEWERS, NAMED),
        "ExportCluster": AccessRule(
            ADMINS, NAMED, event="cluster-exported", allows_sso=False, allows_credentials=False
        ),
        "GetHookLogs": AccessRule(LOG_READERS, NAMED, sensitive=True),
    },
    "fairlead.api.v1.OperationService": {
        "GetOperation": AccessRule(VIEWERS, NAMED),
        "ListOperations": AccessRule(VIEWERS, FILTERED),
        "GetActivities": AccessRule(VIEWERS, FILTERED),
        "WatchOperation": AccessRule(VIEWERS, NAMED),
    },
    # CheckNodes needs an operator because it briefly loads the disk. Adding or removing a server affects the whole
    # fleet.
    "fairlead.api.v1.NodeService": {
        "GetNode": AccessRule(VIEWERS, NAMED),
        "ListNodes": AccessRule(VIEWERS, FILTERED),
        "CheckNodes": AccessRule(OPERATORS, NAMED),
        "ForgetNode": AccessRule(ADMINS, event="node-forgotten"),
        "ListWaitingServers": AccessRule(VIEWERS, FILTERED),
        "AcceptServer": AccessRule(ADMINS, event="server-accepted"),
        "RefuseServer": AccessRule(ADMINS, event="server-refused"),
        "CordonNode": AccessRule(OPERATORS, NAMED, event="node-cordoned"),
        "UncordonNode": AccessRule(OPERATORS, NAMED, event="node-uncordoned"),
        "PreviewDrain": AccessRule(OPERATORS, NAMED),
        "DrainNode": AccessRule(OPERATORS, NAMED, event="drain-begun"),
        "LabelNode": AccessRule(ADMINS, event="node-labeled"),
        "RemoveNode": AccessRule(ADMINS, event="removal-accepted"),
        "ReplaceNode": AccessRule(ADMINS, event="replacement-accepted"),
    },
    "fairlead.api.v1.RebootService": {
        "RebootNodes": AccessRule(ADMINS, NAMED, event="reboot-accepted"),
        "CancelReboot": AccessRule(ADMINS, NAMED, event="reboot-canceled"),
    },
    # The dependents include the names of users, pods and Secrets.
    "fairlead.api.v1.CertificateService": {
        "ListCertificates": AccessRule(VIEWERS, NAMED),
        "RotateKeys": AccessRule(ADMINS, NAMED, event="rotation-accepted"),
        "ApproveRotation": AccessRule(ADMINS, NAMED, event="rotation-approved"),
        "FindKeyDependents": AccessRule(ADMINS, NAMED),
    },
    "fairlead.api.v1.AgentService": {
        "UpgradeAgents": AccessRule(ADMINS, event="agent-upgrade-accepted"),
        "GetAgentUpgrade": AccessRule(VIEWERS),
        "CancelAgentUpgrade": AccessRule(ADMINS, event="agent-upgrade-stopping"),
    },
    "fairlead.api.v1.TokenService": {
        "CreateToken": AccessRule(ADMINS, event="token-created"),
        "ListTokens": AccessRule(OPERATORS),
        "RevokeToken": AccessRule(ADMINS, event="token-revoked"),
    },
    "fairlead.api.v1.EventService": {
        "ListEvents": AccessRule(VIEWERS, FILTERED),
        "WatchEvents": AccessRule(VIEWERS, FILTERED),
        "Explain": AccessRule(ALL_USERS, FILTERED),
    },
    "fairlead.api.v1.EndpointService": {
        "GetEndpoints": AccessRule(VIEWERS),
        "SetEndpoints": AccessRule(ADMINS, event="endpoints-changed"),
    },
    "fairlead.api.v1.FleetCaService": {
        "GetFleetCa": AccessRule(ADMINS),
        "RotateFleetCa": AccessRule(ADMINS, event="fleet-ca-rotation-started"),
        "PauseFleetCaRotation": AccessRule(ADMINS, event="fleet-ca-rotation-paused"),
        "ResumeFleetCaRotation": AccessRule(ADMINS, event="fleet-ca-rotation-resumed"),
        "UndoFleetCaRotation": AccessRule(ADMINS, event="fleet-ca-undo-started"),
        "DropFleetCa": AccessRule(ADMINS, event="fleet-ca-dropped"),
        "CreateRejoinToken": AccessRule(ADMINS, event="token-created"),
        "GetCaBundle": AccessRule(ALL_USERS, SELF),
        "ReissueCertificate": AccessRule(ALL_USERS, SELF, event="certificate-reissued"),
    },
    "fairlead.api.v1.RelayService": {"OpenRelay": AccessRule(ADMINS, NAMED, event="relay-opened")},
    "fairlead.api.v1.FleetService": {
        "GetFleet": AccessRule(VIEWERS, FILTERED),
        "ConfirmFleet": AccessRule(ADMINS, event="fleet-confirmed"),
        "ListConcerns": AccessRule(VIEWERS, FILTERED),
        "WatchFleet": AccessRule(VIEWERS, FILTERED),
        "GetMetrics": AccessRule(VIEWERS, FILTERED),
    },
    # An etcd snapshot contains the cluster's Secrets.
    "fairlead.api.v1.SnapshotService": {
        "CreateSnapshot": AccessRule(ADMINS, NAMED, event="snapshot-created"),
        "ListSnapshots": AccessRule(VIEWERS, NAMED),
        "ExportSnapshot": AccessRule(ADMINS, NAMED, event="snapshot-exported"),
        "ImportSnapshot": AccessRule(ADMINS, NAMED, event="snapshot-imported"),
        "VerifySnapshot": AccessRule(ADMINS, NAMED, event="snapshot-verified"),
        "DeleteSnapshot": AccessRule(ADMINS, NAMED, event="snapshot-deleted"),
    },
    "fairlead.api.v1.RehearsalService": {"RehearseCluster": AccessRule(ADMINS, SPEC, event="rehearsal-completed")},
    "fairlead.api.v1.RestoreService": {
        "RestoreSnapshot": AccessRule(ADMINS, NAMED, event="restore-accepted"),
        "RecoverCluster": AccessRule(ADMINS, NAMED, event="recovery-accepted"),
        "ConfirmRestore": AccessRule(ADMINS, NAMED, event="restore-confirmed"),
        "UndoRestore": AccessRule(ADMINS, NAMED, event="restore-undone"),
    },
    "fairlead.api.v1.VolumeService": {
        "ListVolumes": AccessRule(ALL_USERS, NAMED),
        "WatchVolumeOperations": AccessRule(ALL_USERS, NAMED),
        "BackUpVolumes": AccessRule(ADMINS | DEVELOPERS, NAMED, event="volume-backup-accepted"),
        "RestoreVolume": AccessRule(ADMINS | DEVELOPERS, NAMED, event="volume-restore-phase"),
        "RestoreMissingVolumes": AccessRule(ADMINS, NAMED, event="volume-restore-phase"),
        "MoveVolume": AccessRule(ADMINS, NAMED, event="volume-move-phase"),
        "ConfirmVolume": AccessRule(ADMINS | DEVELOPERS, NAMED, event="volume-restore-phase"),
        "UndoVolume": AccessRule(ADMINS | DEVELOPERS, NAMED, event="volume-undo-phase"),
        "DeleteVolumeBackups": AccessRule(ADMINS, NAMED, event="volume-backup-deletion-accepted"),
        "ExportVolumePassword": AccessRule(ADMINS, NAMED, event="volume-password-exported"),
    },
    "fairlead.api.v1.RollbackService": {"UndoRollout": AccessRule(ADMINS, NAMED, event="rollout-undone")},
    # Nodes run what is in the registry, so admins write any name, and members only their tenant's.
    # A blob is invisible until an image references it.
    "fairlead.api.v1.ImageService": {
        "ListFleetImages": AccessRule(ALL_USERS),
        "FindMissingBlobs": AccessRule(ADMINS | DEVELOPERS),
        "UploadBlob": AccessRule(ADMINS | DEVELOPERS),
        "PutFleetImage": AccessRule(ADMINS | DEVELOPERS, event="image-added"),
        "VerifyFleetImage": AccessRule(ADMINS | DEVELOPERS),
        "DeleteFleetImage": AccessRule(ADMINS | DEVELOPERS, event="image-removed"),
        "PruneFleetImages": AccessRule(ADMINS, event="image-removed"),
        "ListRunningImages": AccessRule(VIEWERS, NAMED),
        "GetRunningLayer": AccessRule(VIEWERS, NAMED),
        "FindMissingImages": AccessRule(PLANNERS, SPEC),
        "PrefetchImages": AccessRule(ADMINS, SPEC, event="images-prefetched"),
    },
    "fairlead.api.v1.RegistryService": {
        "ListRegistries": AccessRule(VIEWERS),
        "SetRegistry": AccessRule(ADMINS, event="registry-set"),
        "DeleteRegistry": AccessRule(ADMINS, event="registry-forgotten"),
        "GetProxy": AccessRule(VIEWERS),
        "SetProxy": AccessRule(ADMINS, event="proxy-set"),
        "DeleteProxy": AccessRule(ADMINS, event="proxy-removed"),
    },
    "fairlead.api.v1.NotificationService": {
        "GetNotificationSettings": AccessRule(VIEWERS),
        "AddDestination": AccessRule(ADMINS, event="destination-added"),
        "RemoveDestination": AccessRule(ADMINS, event="destination-removed"),
        "TestDestinations": AccessRule(OPERATORS, event="destinations-tested"),
        "CreateSilence": AccessRule(OPERATORS, event="silence-created"),
        "DeleteSilence": AccessRule(OPERATORS, event="silence-deleted"),
        "SetPatchCheck": AccessRule(ADMINS, event="patch-check-set"),
    },
    "fairlead.api.v1.DnsService": {
        "GetDnsFailover": AccessRule(VIEWERS, NAMED),
        "SetDnsFailover": AccessRule(ADMINS, NAMED, event="dns-failover-set"),
        "DeleteDnsFailover": AccessRule(ADMINS, NAMED, event="dns-failover-removed"),
    },
    "fairlead.api.v1.BackupService": {
        "GetBackupSettings": AccessRule(VIEWERS),
        "SetS3Storage": AccessRule(ADMINS, event="s3-storage-set"),
        "DeleteS3Storage": AccessRule(ADMINS, event="s3-storage-removed"),
        "CreateControllerBackup": AccessRule(ADMINS, event="backup-created"),
        "ExportEncryptionKey": AccessRule(
            ADMINS, event="encryption-key-exported", allows_sso=False, allows_credentials=False
        ),
    },
    "fairlead.api.v1.PeopleService": {
        "InvitePerson": AccessRule(ADMINS | TENANT_ADMINS, event="person-invited", allows_sso=False),
        "CreateCredential": AccessRule(ADMINS | TENANT_ADMINS, event="credential-created", allows_sso=False),
        "ListPeople": AccessRule(ADMINS | TENANT_ADMINS),
        "RevokePerson": AccessRule(ADMINS | TENANT_ADMINS, event="person-revoked"),
        "RenewCertificate": AccessRule(ALL_USERS, SELF, sensitive=True, allows_sso=False),
    },
    "fairlead.api.v1.TenantService": {
        "ListTenants": AccessRule(ALL_USERS, FILTERED),
        "GetTenantUsage": AccessRule(ALL_USERS, FILTERED),
    },
    "fairlead.api.v1.SsoService": {
        "GetSsoSettings": AccessRule(ADMINS),
        "SetSsoSettings": AccessRule(ADMINS, event="sso-set", allows_sso=False, allows_credentials=False),
        "DeleteSsoSettings": AccessRule(ADMINS, event="sso-removed", allows_sso=False),
        "AllowSsoUser": AccessRule(ADMINS, event="sso-user-allowed"),
    },
    # The handler of IssueCredential decides which access each role gets. It also writes the audit entry, at most once
    # an hour for each identity, because kubectl calls it every minute.
    "fairlead.api.v1.KubeconfigService": {
        "IssueCredential": AccessRule(ALL_USERS, NAMED),
        "IssueStaticCredential": AccessRule(ADMINS, NAMED, event="kubeconfig-issued"),
        "ListKubeconfigs": AccessRule(VIEWERS, FILTERED),
    },
    "fairlead.api.v1.AuditService": {
        "ListAudit": AccessRule(ADMINS),
        "WatchAudit": AccessRule(ADMINS),
        "VerifyAudit": AccessRule(ADMINS),
    },
    "fairlead.api.v1.WebService": {
        "GetWeb": AccessRule(ALL_USERS, SELF),
        "CreateWebSession": AccessRule(ALL_USERS, SELF, sensitive=True),
        "ListWebSessions": AccessRule(ALL_USERS, SELF),
        "RevokeWebSession": AccessRule(ALL_USERS, SELF, sensitive=True),
        "OpenWebRelay": AccessRule(ALL_USERS, SELF),
    },
    # A node's policy may restrict these further.
    "fairlead.api.v1.DockerService": {
        method: AccessRule(ADMINS, NAMED, event="docker-called")
        if changes
        else AccessRule(OPERATORS, NAMED, sensitive=method in SENSITIVE_DOCKER_METHODS)
        for method, changes in NEEDS_WRITE_ACCESS.items()
    },
    # Only the enrollment listener serves these, to unauthenticated callers. They are always denied here.
    "fairlead.api.v1.InvitationService": {"AcceptInvitation": AccessRule(NO_ROLES)},
    "fairlead.api.v1.SsoLoginService": {"StartSsoLogin": AccessRule(NO_ROLES), "FinishSsoLogin": AccessRule(NO_ROLES)},
    "fairlead.agent.v1.EnrollmentService": {
        "Enroll": AccessRule(NO_ROLES),
        "GetTakeover": AccessRule(NO_ROLES),
        "RenewExpired": AccessRule(NO_ROLES),
    },
    "fairlead.agent.v1.SessionService": {"Session": AccessRule(AGENTS)},
    "fairlead.agent.v1.CertificateService": {
        "IssueCertificates": AccessRule(AGENTS),
        "IssueSeedCertificate": AccessRule(AGENTS),
        "Renew": AccessRule(AGENTS),
    },
    "fairlead.agent.v1.RelayService": {"Relay": AccessRule(AGENTS)},
    "fairlead.agent.v1.VolumeRepositoryService": {"TunnelRepository": AccessRule(AGENTS)},
    "fairlead.agent.v1.SnapshotTransferService": {"DownloadSnapshot": AccessRule(AGENTS)},
    # grpcio's health servicer does not implement List.
    "grpc.health.v1.Health": {
        "Check": AccessRule(ALL_ROLES, SELF),
        "List": AccessRule(NO_ROLES),
        "Watch": AccessRule(VIEWERS, SELF),
    },
    "grpc.reflection.v1alpha.ServerReflection": {"ServerReflectionInfo": AccessRule(VIEWERS, SELF)},
}

RULES: Mapping[str, AccessRule] = {
    f"/{service}/{method}": rule for service, methods in _RULES_BY_SERVICE.items() for method, rule in methods.items()
}


@dataclass
class CallContext:
    """The caller and metadata of one API call by a user.

    `expires_at` is when the caller's certificate or session expires. `request_id` identifies the call in all logs.
    `subject` describes the target of the call, once it is known. `request_bytes` is 0 for a stream of requests.
    `is_live_page` marks the event stream of a dashboard page.
    """

    principal: Principal
    method: str
    address: str
    request_id: str
    expires_at: float
    subject: str = ""
    certificate: HeldCertificate | None = None
    request_bytes: int = 0
    is_live_page: bool = False


current_call: ContextVar[CallContext] = ContextVar("visit")
"""The context of the call that is being handled."""


def get_caller() -> Principal:
    """Return the principal that made the current API call. Raises `LookupError` outside of a call."""
    return current_call.get().principal


def authorize_method(method: str, caller: Principal) -> AccessRule:
    """Return the method's access rule, or raise `Denied` if `caller` may not call the method at all."""
    rule = RULES.get(method, AccessRule(NO_ROLES))
    method_name = method.rpartition("/")[2]
    if caller.role not in rule.roles:
        raise Denied(
            f"Permission denied: {caller.name} has the {caller.role} role, which cannot call {method_name}.",
            _describe_required_role(rule.roles, caller),
            reason=Reason.ROLE_TOO_LOW,
        )
    if caller.clusters and caller.tenant is None and rule.scope is FLEET:
        raise build_scope_error(caller, f"{method_name} requires access to the whole fleet")
    if not rule.allows_sso and is_sso_name(caller.name):
        raise Denied(
            f"Permission denied: {caller.name} logged in with single sign-on and cannot call {method_name}, which "
            "could extend access beyond the session.",
            "Use a context from an invitation or from `fairlead-controller admin-cert`.",
            reason=Reason.SSO_NOT_ALLOWED,
        )
    return rule


def require_cluster_access(cluster: str) -> None:
    """Raise `Denied` unless the current caller has access to `cluster`.

    Also adds the cluster to the call's audit subject.
    """
    call = current_call.get()
    call.subject = f"clusters/{cluster} {call.subject}".strip()
    if not call.principal.can_access(cluster):
        raise build_scope_error(call.principal, f"this request is for cluster {cluster}")


def build_scope_error(caller: Principal, explanation: str) -> Denied:
    """Build the error for a call that is outside the caller's clusters."""
    return Denied(
        f"Permission denied: {caller.name} has the {caller.role} role only for {', '.join(caller.clusters)}, but "
        f"{explanation}.",
        "Run `fairlead status` to list your clusters. Ask a fleet admin if you need more access.",
        reason=Reason.OTHER_CLUSTER,
    )


def _describe_required_role(allowed: frozenset[Role], caller: Principal) -> str:
    """Return a hint that names the lowest role that may call a method."""
    if caller.tenant and (tenant_roles := [role for role in TENANT_ROLES if role in allowed]):
        return f"Ask an admin of your tenant for the {tenant_roles[0]} role."
    if caller.tenant:
        return "Run `fairlead status` to see your tenant. Only a fleet admin can grant access beyond it."
    user_roles = [role for role in USER_ROLES if role in allowed]
    if user_roles:
        return f"Run `fairlead user context use NAME` to switch to a context with the {user_roles[0]} role."
    if Role.AGENT in allowed:
        return "Only agents can call this method."
    return "This method is not available on this port."
