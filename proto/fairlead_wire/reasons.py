"""Machine-readable reason codes for failed API calls, sent as `reason` in google.rpc.ErrorInfo.

An error without a specific code uses the name of its class in `fairlead_wire.errors`, such as INVALID, REFUSED or
MISSING. Released codes never change. `make reference` publishes each code's docstring.
"""

from __future__ import annotations

from enum import StrEnum, auto


class Reason(StrEnum):
    """A stable code that identifies why an API call failed. Each value equals its name."""

    @staticmethod
    def _generate_next_value_(name: str, start: int, count: int, last_values: list[str]) -> str:
        """Make `auto()` use the member's uppercase name as its value."""
        return name

    SPEC_INVALID = auto()
    """The cluster spec is invalid. Each validation error includes the file and line."""
    PLAN_CHANGED = auto()
    """The plan has changed since `PlanCluster` returned the `pin` (plan identifier) that you sent.

    Plan again, review the changes and send the new `pin`. For a restore, the `preview_token` is out of date.
    """
    CLUSTER_CHANGED = auto()
    """Another request changed the cluster at the same time."""
    CLUSTER_DELETING = auto()
    """The cluster is being deleted."""
    CLUSTER_FIXED = auto()
    """The spec changes a field that is immutable once the cluster has nodes, such as its network."""
    ADDRESS_TAKEN = auto()
    """An IP address in the spec is already in use."""
    NODES_LACKING = auto()
    """There are not enough suitable nodes for the spec."""
    CHECKS_FAILED = auto()
    """A server failed the preflight checks. Set `skip_checks` to ignore failures at your own risk."""
    CONTROL_PLANE_LACKING = auto()
    """The cluster has no control plane node yet."""
    APPLY_REQUIRED = auto()
    """The feature requires that the cluster's spec is applied again after a Fairlead upgrade."""

    OPERATION_IN_PROGRESS = auto()
    """The request conflicts with a running operation, such as a restore. Wait for the operation, or undo it."""
    SNAPSHOT_DAMAGED = auto()
    """The snapshot is truncated or corrupted, or it failed verification."""
    SNAPSHOT_INCOMPATIBLE = auto()
    """The snapshot cannot be restored into this cluster, for example because it belongs to another cluster."""
    SNAPSHOT_IN_USE = auto()
    """The snapshot cannot be deleted, because a restore needs it or a node is verifying it."""
    SNAPSHOT_KEY_MISSING = auto()
    """The controller does not have a key that the snapshot's Secrets are encrypted with.

    Import the snapshot with its keys.
    """
    NO_RESTORE = auto()
    """The cluster has no restore or recovery that can be confirmed or undone."""
    NO_REBOOT = auto()
    """The cluster has no reboot that can be canceled."""
    MEMBER_UNHEALTHY = auto()
    """A control plane node cannot be rebooted, because another etcd member is unhealthy."""
    OUTAGE_NOT_ALLOWED = auto()
    """The reboot would interrupt the Kubernetes API, and the request does not set `allow_outage`."""
    QUORUM_AVAILABLE = auto()
    """`RecoverCluster` refused the request, because etcd has not lost quorum."""
    AGENT_TOO_OLD = auto()
    """A node's agent does not support the request. Upgrade the agent."""
    HOOKS_UNDECIDED = auto()
    """A Helm release has delete hooks, or could repeat its hooks after an etcd restore. Set `chart_hooks`."""
    RELEASE_REFUSED = auto()
    """Helm cannot render a chart, or the change to a release would delete data, or skip or interrupt hooks."""
    NOTIFICATION_FAILED = auto()
    """A notification destination did not accept a test message."""
    DNS_PROVIDER_FAILED = auto()
    """The DNS provider refused the credentials or a request, or a record has the address of no server."""
    STORAGE_FAILED = auto()
    """The controller could not read or write its backup directory or the S3 storage."""
    STORAGE_NOT_OWNED = auto()
    """A directory has files of another program, fleet or copy of the controller."""
    DRILL_READ_ONLY = auto()
    """A recovery drill cannot change the original's S3 storage or access its shared volumes."""
    VOLUME_NOT_FOUND = auto()
    """The volume does not exist."""
    VOLUME_BACKUP_NEEDED = auto()
    """The backups cannot be deleted, because an existing PersistentVolumeClaim relies on them."""
    VOLUME_BACKUP_NOT_FOUND = auto()
    """The volume backup does not exist."""
    VOLUME_BACKUP_UNCERTAIN = auto()
    """The claim was recently recreated or has shrunk sharply, so a restore requires a backup ID."""
    VOLUME_LOCATION_UNCERTAIN = auto()
    """Another directory may have the volume's newest contents, so a user must choose."""
    FREEZE_TOO_LONG = auto()
    """A backup would freeze a pod for longer than the spec or the pod's liveness probe allows."""
    VOLUME_IN_USE = auto()
    """A release or a pod still needs the volume, or no workload controller would recreate a pod that must stop."""
    CONTROLLER_SERVING = auto()
    """A takeover was refused, because the fleet's controller still responds."""
    BACKUP_AMBIGUOUS = auto()
    """Several copies of the controller wrote backups, so a restore needs the URL of one backup."""
    UPGRADE_BLOCKED = auto()
    """A check of a minor upgrade failed. The error lists each problem."""
    UPGRADE_IRREVERSIBLE = auto()
    """The upgrade has passed its point of no return. The error names the snapshot to restore."""
    UPDATE_UNDONE = auto()
    """A patch failed to start, and the controller has returned the cluster to its previous versions."""
    ROLLOUT_PAUSED = auto()
    """A rotation cannot start while the cluster's rollout is paused."""
    CHANGES_PENDING = auto()
    """A rotation cannot start until the cluster's current revision is fully applied."""
    RESTORE_UNCONFIRMED = auto()
    """A restore of the controller's database or of an etcd snapshot awaits confirmation."""
    NOT_ENCRYPTED = auto()
    """Fairlead does not encrypt the cluster's Secrets, so there is no encryption key to rotate."""
    NO_ROTATION = auto()
    """The cluster has no rotation in the phase that the request requires."""
    ROTATION_IRREVERSIBLE = auto()
    """The rotation has dropped the old keys, or only reissues certificates, so it cannot be undone."""

    CLUSTER_NOT_FOUND = auto()
    """The cluster does not exist."""
    NODE_NOT_FOUND = auto()
    """The node does not exist."""
    TOKEN_NOT_FOUND = auto()
    """The token does not exist."""
    OPERATION_NOT_FOUND = auto()
    """The operation does not exist."""
    SNAPSHOT_NOT_FOUND = auto()
    """The snapshot does not exist."""
    REGISTRY_NOT_FOUND = auto()
    """The registry does not exist."""
    DESTINATION_NOT_FOUND = auto()
    """The notification destination does not exist."""
    SILENCE_NOT_FOUND = auto()
    """The silence does not exist."""
    REVISION_NOT_FOUND = auto()
    """The revision does not exist."""
    PERSON_NOT_FOUND = auto()
    """The user does not exist."""
    SESSION_NOT_FOUND = auto()
    """The session does not exist."""
    RESOURCE_NAME_INVALID = auto()
    """The resource name is missing its prefix, such as `nodes/` in `nodes/web-1`."""
    PAGE_TOKEN_INVALID = auto()
    """The page token came from a different list request."""

    ROLE_TOO_LOW = auto()
    """The caller's role does not allow this method."""
    OTHER_CLUSTER = auto()
    """The caller's role is limited to specific clusters, and the request needs access beyond them."""
    PERSON_REVOKED = auto()
    """The user's access has been revoked. Streams that the user had open also fail with this reason."""
    RATE_LIMITED = auto()
    """A tenant's member has exceeded a limit for the rate of calls or for open calls. The request had no effect.

    The status code is `UNAVAILABLE`. Any request with this reason is safe to retry after a pause.
    """
    REQUEST_TOO_LARGE = auto()
    """The request has too many list items, or it exceeds the size limit for a tenant's member."""
    SSO_NOT_CONFIGURED = auto()
    """The fleet has no OIDC provider."""
    SSO_PROVIDER_FAILED = auto()
    """The OIDC provider is unreachable, or its response or configuration is not usable."""
    SSO_LOGIN_FAILED = auto()
    """A single sign-on login expired, was rejected by the provider, or has an invalid ID token or user name."""
    SSO_GROUP_NOT_MAPPED = auto()
    """The user is in no group that has a role in this fleet."""
    SSO_NOT_ALLOWED = auto()
    """A user who logged in with single sign-on cannot call this method."""
    CA_DROPPED = auto()
    """A fleet CA rotation has dropped the CA that signed the caller's certificate.

    Open streams also fail with this reason.
    """
    CA_IN_USE = auto()
    """Nodes, users, join tokens or invitations still depend on the fleet CA to drop.

    `GetFleetCa` lists them. Set `force` to drop the CA anyway.
    """
    CONTEXT_OUTDATED = auto()
    """The fleet CA to drop has signed the caller's own certificate.

    Call `ReissueCertificate`, and repeat the request with the new certificate.
    """
    NODE_POLICY = auto()
    """The server's node policy forbids the request. No role can override the policy."""

    NODE_CONNECTED = auto()
    """`ForgetNode` cannot delete the node's record, because the node's agent is connected or may be reconnecting after
    a controller restart.

    A restore or recovery returns this reason if a control plane node is disconnected during the controller's first
    minute.
    """
    NODE_NEEDED = auto()
    """The cluster needs this control plane node, so `ForgetNode`, `RemoveNode` or `ReplaceNode` refused the request.

    `ReplaceNode` also returns this reason if etcd has lost quorum.
    """
    NODE_NOT_EMPTY = auto()
    """The drain timed out. The message lists the pods that remain on the node."""
    NODE_FREE = auto()
    """The node is not in a cluster, so it cannot be cordoned or drained."""
    NODE_LEAVING = auto()
    """The node is leaving its cluster, so it cannot be uncordoned."""
    LABELS_AMBIGUOUS = auto()
    """More than one cluster would select the node with its new labels."""
    NODE_REMOVED = auto()
    """The node was deleted from the fleet. Only its agent receives this reason, and stops any remaining components."""
    NODE_AWAY = auto()
    """The node's agent is not connected. The request had no effect."""
    NODE_LOST = auto()
    """The node disconnected during the request."""
    NODE_OVERDUE = auto()
    """The node did not respond in time, and may still be processing the request."""
    DATABASE_FAILED = auto()
    """A database operation failed on the controller. Nothing was changed."""

    CONTAINER_NOT_FOUND = auto()
    """The container does not exist on the node."""
    CONTAINER_NAME_TAKEN = auto()
    """Another container has the same name."""
    CONTAINER_RUNNING = auto()
    """The request is not possible while the container is running."""
    CONTAINER_STOPPED = auto()
    """The request is not possible while the container is stopped."""
    CONTAINER_PAUSED = auto()
    """The request is not possible while the container is paused."""
    CONTAINER_PROTECTED = auto()
    """The container is managed by Fairlead and is protected from changes."""
    IMAGE_NOT_FOUND = auto()
    """The image does not exist on the node or in the fleet's registry."""
    IMAGE_NOT_PULLED = auto()
    """The registry does not have the image, denies access, or is unreachable."""
    IMAGE_PINNED = auto()
    """A cluster or a workload needs the image that the call would delete."""
    IMAGE_QUOTA_EXCEEDED = auto()
    """The image does not fit the tenant's image quota."""
    IMAGE_USE_UNKNOWN = auto()
    """No image was deleted, because a cluster cannot be searched for its users, or a restore is not confirmed."""
    IMAGE_CONTAINS_SECRETS = auto()
    """The image was not pushed, because it contains an env file, a secret or the manifests of its Compose project."""
    PORT_TAKEN = auto()
    """Another container or process uses the port."""
    DISK_FULL = auto()
    """The node's disk is full."""
    DOCKER_AWAY = auto()
    """Docker on the node is not responding."""

    COMPOSE_INVALID = auto()
    """Docker Compose is missing, or cannot read the project."""
    COMPOSE_UNSUPPORTED = auto()
    """The Compose project has keys that `fairlead deploy` refuses. The error lists each with an alternative."""
    PROJECT_LOCKED = auto()
    """Another command is changing the project."""
    RELEASE_REJECTED = auto()
    """The cluster does not accept the objects of a project's release. Nothing was changed."""
    RELEASE_FAILED = auto()
    """A service of a project's release did not become ready."""
