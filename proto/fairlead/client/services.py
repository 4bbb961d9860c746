"""Each service of the API with its methods. Made by `make proto` from the .proto files: do not edit."""

from typing import Generic

from fairlead.api.v1 import (
    audit_pb2,
    clusters_pb2,
    concerns_pb2,
    docker_pb2,
    events_pb2,
    fleet_pb2,
    images_pb2,
    nodes_pb2,
    operations_pb2,
    people_pb2,
    registries_pb2,
    relays_pb2,
    snapshots_pb2,
    web_pb2,
)
from fairlead.client.methods import Call, Exchange, Listing, Service, Stream, Way


class AuditService(Service[Way]):
    """Who asked for what."""

    DESCRIPTOR = audit_pb2.DESCRIPTOR.services_by_name["AuditService"]

    list_audit = Call("ListAudit", audit_pb2.ListAuditRequest, audit_pb2.ListAuditResponse)
    """A page of lines."""
    all_audit = Listing("ListAudit", audit_pb2.ListAuditRequest, audit_pb2.AuditLine, "lines")
    """What all pages of `list_audit` hold."""
    watch_audit = Stream("WatchAudit", audit_pb2.WatchAuditRequest, audit_pb2.WatchAuditResponse)
    """Lines from a number on, and new ones as they come."""
    verify_audit = Call("VerifyAudit", audit_pb2.VerifyAuditRequest, audit_pb2.VerifyAuditResponse)
    """Checks each line against the one before, and the last against the seal."""


class ClusterService(Service[Way]):
    """Kubernetes clusters."""

    DESCRIPTOR = clusters_pb2.DESCRIPTOR.services_by_name["ClusterService"]

    validate_cluster = Call(
        "ValidateCluster", clusters_pb2.ValidateClusterRequest, clusters_pb2.ValidateClusterResponse
    )
    """Checks a spec without looking at nodes."""
    plan_cluster = Call("PlanCluster", clusters_pb2.PlanClusterRequest, clusters_pb2.PlanClusterResponse)
    """Shows what applying a spec would do; changes nothing."""
    apply_cluster = Call("ApplyCluster", clusters_pb2.ApplyClusterRequest, clusters_pb2.ApplyClusterResponse)
    """Accepts a spec as the next revision and begins to carry it out."""
    get_cluster = Call("GetCluster", clusters_pb2.GetClusterRequest, clusters_pb2.GetClusterResponse)
    """One cluster."""
    list_clusters = Call("ListClusters", clusters_pb2.ListClustersRequest, clusters_pb2.ListClustersResponse)
    """All clusters."""
    all_clusters = Listing("ListClusters", clusters_pb2.ListClustersRequest, clusters_pb2.Cluster, "clusters")
    """What all pages of `list_clusters` hold."""
    delete_cluster = Call("DeleteCluster", clusters_pb2.DeleteClusterRequest, clusters_pb2.DeleteClusterResponse)
    """Removes a cluster from its nodes."""
    issue_kubeconfig = Call(
        "IssueKubeconfig", clusters_pb2.IssueKubeconfigRequest, clusters_pb2.IssueKubeconfigResponse
    )
    """Signs a client certificate for the caller's kubeconfig."""
    pause_rollout = Call("PauseRollout", clusters_pb2.PauseRolloutRequest, clusters_pb2.PauseRolloutResponse)
    """Replaces nothing more in a cluster until its rollout is resumed."""
    resume_rollout = Call("ResumeRollout", clusters_pb2.ResumeRolloutRequest, clusters_pb2.ResumeRolloutResponse)
    """Goes on with what was held up."""
    list_revisions = Call("ListRevisions", clusters_pb2.ListRevisionsRequest, clusters_pb2.ListRevisionsResponse)
    """Who changed what of a cluster, and when."""
    all_revisions = Listing("ListRevisions", clusters_pb2.ListRevisionsRequest, clusters_pb2.Revision, "revisions")
    """What all pages of `list_revisions` hold."""
    get_revision = Call("GetRevision", clusters_pb2.GetRevisionRequest, clusters_pb2.GetRevisionResponse)
    """One revision, and what it changed."""


class DockerService(Service[Way]):
    """Docker on the nodes."""

    DESCRIPTOR = docker_pb2.DESCRIPTOR.services_by_name["DockerService"]

    list_containers = Call("ListContainers", docker_pb2.ListContainersRequest, docker_pb2.ListContainersResponse)
    """As `docker ps`."""
    list_images = Call("ListImages", docker_pb2.ListImagesRequest, docker_pb2.ListImagesResponse)
    """As `docker images`."""
    inspect_docker = Call("InspectDocker", docker_pb2.InspectDockerRequest, docker_pb2.InspectDockerResponse)
    """As `docker inspect`."""
    get_image_history = Call("GetImageHistory", docker_pb2.GetImageHistoryRequest, docker_pb2.GetImageHistoryResponse)
    """As `docker history`."""
    read_logs = Stream("ReadLogs", docker_pb2.ReadLogsRequest, docker_pb2.ReadLogsResponse)
    """As `docker logs`."""
    watch_stats = Stream("WatchStats", docker_pb2.WatchStatsRequest, docker_pb2.WatchStatsResponse)
    """As `docker stats`."""
    watch_docker_events = Stream(
        "WatchDockerEvents", docker_pb2.WatchDockerEventsRequest, docker_pb2.WatchDockerEventsResponse
    )
    """As `docker events`."""
    create_container = Call("CreateContainer", docker_pb2.CreateContainerRequest, docker_pb2.CreateContainerResponse)
    """As `docker create`."""
    start_container = Call("StartContainer", docker_pb2.StartContainerRequest, docker_pb2.StartContainerResponse)
    """As `docker start`."""
    stop_container = Call("StopContainer", docker_pb2.StopContainerRequest, docker_pb2.StopContainerResponse)
    """As `docker stop`."""
    restart_container = Call(
        "RestartContainer", docker_pb2.RestartContainerRequest, docker_pb2.RestartContainerResponse
    )
    """As `docker restart`."""
    remove_container = Call("RemoveContainer", docker_pb2.RemoveContainerRequest, docker_pb2.RemoveContainerResponse)
    """As `docker rm`."""
    attach_container = Exchange(
        "AttachContainer", docker_pb2.AttachContainerRequest, docker_pb2.AttachContainerResponse
    )
    """As `docker attach`, and then the exit code as `docker wait`."""
    exec_container = Exchange("ExecContainer", docker_pb2.ExecContainerRequest, docker_pb2.ExecContainerResponse)
    """As `docker exec`."""
    commit_container = Call("CommitContainer", docker_pb2.CommitContainerRequest, docker_pb2.CommitContainerResponse)
    """As `docker commit`."""
    tag_image = Call("TagImage", docker_pb2.TagImageRequest, docker_pb2.TagImageResponse)
    """As `docker tag`."""
    pull_image = Stream("PullImage", docker_pb2.PullImageRequest, docker_pb2.PullImageResponse)
    """As `docker pull`."""
    build_image = Exchange("BuildImage", docker_pb2.BuildImageRequest, docker_pb2.BuildImageResponse)
    """As `docker build`."""
    create_container_with_options = Call(
        "CreateContainerWithOptions",
        docker_pb2.CreateContainerWithOptionsRequest,
        docker_pb2.CreateContainerWithOptionsResponse,
    )
    """As CreateContainer, with all that Docker's API takes. An agent that does not know it refuses, and leaves out
    nothing."""
    kill_container = Call("KillContainer", docker_pb2.KillContainerRequest, docker_pb2.KillContainerResponse)
    """As `docker kill`."""
    wait_container = Call("WaitContainer", docker_pb2.WaitContainerRequest, docker_pb2.WaitContainerResponse)
    """As `docker wait`."""
    list_processes = Call("ListProcesses", docker_pb2.ListProcessesRequest, docker_pb2.ListProcessesResponse)
    """As `docker top`."""
    remove_image = Call("RemoveImage", docker_pb2.RemoveImageRequest, docker_pb2.RemoveImageResponse)
    """As `docker rmi`."""
    read_files = Stream("ReadFiles", docker_pb2.ReadFilesRequest, docker_pb2.ReadFilesResponse)
    """As `docker cp` out of a container."""
    write_files = Exchange("WriteFiles", docker_pb2.WriteFilesRequest, docker_pb2.WriteFilesResponse)
    """As `docker cp` into a container."""
    get_docker_version = Call(
        "GetDockerVersion", docker_pb2.GetDockerVersionRequest, docker_pb2.GetDockerVersionResponse
    )
    """As `docker version` tells of its server."""


class EventService(Service[Way]):
    """The event log."""

    DESCRIPTOR = events_pb2.DESCRIPTOR.services_by_name["EventService"]

    list_events = Call("ListEvents", events_pb2.ListEventsRequest, events_pb2.ListEventsResponse)
    """A page of events."""
    all_events = Listing("ListEvents", events_pb2.ListEventsRequest, events_pb2.Event, "events")
    """What all pages of `list_events` hold."""
    watch_events = Stream("WatchEvents", events_pb2.WatchEventsRequest, events_pb2.WatchEventsResponse)
    """Events as they happen; lasts until the caller ends it."""
    explain = Call("Explain", events_pb2.ExplainRequest, events_pb2.ExplainResponse)
    """Why something is as it is, from its state back to who asked for it; also what it waits for."""


class FleetService(Service[Way]):
    """The fleet as a whole."""

    DESCRIPTOR = fleet_pb2.DESCRIPTOR.services_by_name["FleetService"]

    get_fleet = Call("GetFleet", fleet_pb2.GetFleetRequest, fleet_pb2.GetFleetResponse)
    """The fleet, and what keeps it from being commanded."""
    confirm_fleet = Call("ConfirmFleet", fleet_pb2.ConfirmFleetRequest, fleet_pb2.ConfirmFleetResponse)
    """Lets a restored database command again: what the agents hold is taken over, then plans are carried out."""
    list_concerns = Call("ListConcerns", fleet_pb2.ListConcernsRequest, fleet_pb2.ListConcernsResponse)
    """What is wrong, since when, why, and what to do."""
    all_concerns = Listing("ListConcerns", fleet_pb2.ListConcernsRequest, concerns_pb2.Concern, "concerns")
    """What all pages of `list_concerns` hold."""
    watch_fleet = Stream("WatchFleet", fleet_pb2.WatchFleetRequest, fleet_pb2.WatchFleetResponse)
    """The fleet now and at each change; lasts until the caller ends it."""
    get_metrics = Call("GetMetrics", fleet_pb2.GetMetricsRequest, fleet_pb2.GetMetricsResponse)
    """What Prometheus gets at the dashboard's /metrics."""


class ImageService(Service[Way]):
    """The fleet's images."""

    DESCRIPTOR = images_pb2.DESCRIPTOR.services_by_name["ImageService"]

    list_fleet_images = Call("ListFleetImages", images_pb2.ListFleetImagesRequest, images_pb2.ListFleetImagesResponse)
    """What the registry has."""
    find_missing_blobs = Call(
        "FindMissingBlobs", images_pb2.FindMissingBlobsRequest, images_pb2.FindMissingBlobsResponse
    )
    """Which blobs an upload can leave out."""
    upload_blob = Exchange("UploadBlob", images_pb2.UploadBlobRequest, images_pb2.UploadBlobResponse)
    """Stores a blob. Refused unless size and digest are right."""
    put_fleet_image = Call("PutFleetImage", images_pb2.PutFleetImageRequest, images_pb2.PutFleetImageResponse)
    """Names an image whose blobs are there."""
    delete_fleet_image = Call(
        "DeleteFleetImage", images_pb2.DeleteFleetImageRequest, images_pb2.DeleteFleetImageResponse
    )
    """Takes a name away."""
    find_missing_images = Call(
        "FindMissingImages", images_pb2.FindMissingImagesRequest, images_pb2.FindMissingImagesResponse
    )
    """What nodes lack for a spec."""
    prefetch_images = Stream("PrefetchImages", images_pb2.PrefetchImagesRequest, images_pb2.PrefetchImagesResponse)
    """Brings it to them, side by side."""


class NodeService(Service[Way]):
    """Nodes."""

    DESCRIPTOR = nodes_pb2.DESCRIPTOR.services_by_name["NodeService"]

    get_node = Call("GetNode", nodes_pb2.GetNodeRequest, nodes_pb2.GetNodeResponse)
    """One node."""
    list_nodes = Call("ListNodes", nodes_pb2.ListNodesRequest, nodes_pb2.ListNodesResponse)
    """All nodes."""
    all_nodes = Listing("ListNodes", nodes_pb2.ListNodesRequest, nodes_pb2.Node, "nodes")
    """What all pages of `list_nodes` hold."""
    check_nodes = Call("CheckNodes", nodes_pb2.CheckNodesRequest, nodes_pb2.CheckNodesResponse)
    """Looks at servers for what Kubernetes would stumble over; changes nothing there."""
    forget_node = Call("ForgetNode", nodes_pb2.ForgetNodeRequest, nodes_pb2.ForgetNodeResponse)
    """Takes a node that is away for good out of the fleet. What lies on its server stays there."""
    list_waiting_servers = Call(
        "ListWaitingServers", nodes_pb2.ListWaitingServersRequest, nodes_pb2.ListWaitingServersResponse
    )
    """Servers that wait to be let in."""
    all_waiting_servers = Listing(
        "ListWaitingServers", nodes_pb2.ListWaitingServersRequest, nodes_pb2.WaitingServer, "servers"
    )
    """What all pages of `list_waiting_servers` hold."""
    accept_server = Call("AcceptServer", nodes_pb2.AcceptServerRequest, nodes_pb2.AcceptServerResponse)
    """Lets a server that waits become a node."""
    refuse_server = Call("RefuseServer", nodes_pb2.RefuseServerRequest, nodes_pb2.RefuseServerResponse)
    """Sends a server that waits away."""
    cordon_node = Call("CordonNode", nodes_pb2.CordonNodeRequest, nodes_pb2.CordonNodeResponse)
    """Closes a node to new pods."""
    uncordon_node = Call("UncordonNode", nodes_pb2.UncordonNodeRequest, nodes_pb2.UncordonNodeResponse)
    """Opens a node to new pods again."""
    drain_node = Stream("DrainNode", nodes_pb2.DrainNodeRequest, nodes_pb2.DrainNodeResponse)
    """Has a node's pods begin elsewhere, within the limits of their disruption budgets."""
    remove_node = Call("RemoveNode", nodes_pb2.RemoveNodeRequest, nodes_pb2.RemoveNodeResponse)
    """Takes a living server out of its cluster and out of the fleet, and what Fairlead left there off it."""
    replace_node = Call("ReplaceNode", nodes_pb2.ReplaceNodeRequest, nodes_pb2.ReplaceNodeResponse)
    """Gives the place of a node in its cluster to another server, and takes the node out of the fleet."""


class TokenService(Service[Way]):
    """Join tokens."""

    DESCRIPTOR = nodes_pb2.DESCRIPTOR.services_by_name["TokenService"]

    create_token = Call("CreateToken", nodes_pb2.CreateTokenRequest, nodes_pb2.CreateTokenResponse)
    """Makes a token."""
    list_tokens = Call("ListTokens", nodes_pb2.ListTokensRequest, nodes_pb2.ListTokensResponse)
    """Tokens, newest first."""
    all_tokens = Listing("ListTokens", nodes_pb2.ListTokensRequest, nodes_pb2.Token, "tokens")
    """What all pages of `list_tokens` hold."""
    revoke_token = Call("RevokeToken", nodes_pb2.RevokeTokenRequest, nodes_pb2.RevokeTokenResponse)
    """Makes a token useless."""


class OperationService(Service[Way]):
    """Changes being carried out."""

    DESCRIPTOR = operations_pb2.DESCRIPTOR.services_by_name["OperationService"]

    get_operation = Call("GetOperation", operations_pb2.GetOperationRequest, operations_pb2.GetOperationResponse)
    """One operation."""
    list_operations = Call(
        "ListOperations", operations_pb2.ListOperationsRequest, operations_pb2.ListOperationsResponse
    )
    """Operations, newest first."""
    all_operations = Listing(
        "ListOperations", operations_pb2.ListOperationsRequest, operations_pb2.Operation, "operations"
    )
    """What all pages of `list_operations` hold."""
    watch_operation = Stream(
        "WatchOperation", operations_pb2.WatchOperationRequest, operations_pb2.WatchOperationResponse
    )
    """The operation now and at each change; ends when it has ended."""


class PeopleService(Service[Way]):
    """Who may call the API."""

    DESCRIPTOR = people_pb2.DESCRIPTOR.services_by_name["PeopleService"]

    invite_person = Call("InvitePerson", people_pb2.InvitePersonRequest, people_pb2.InvitePersonResponse)
    """Makes an invitation that works once."""
    list_people = Call("ListPeople", people_pb2.ListPeopleRequest, people_pb2.ListPeopleResponse)
    """All who are known."""
    all_people = Listing("ListPeople", people_pb2.ListPeopleRequest, people_pb2.Person, "people")
    """What all pages of `list_people` hold."""
    revoke_person = Call("RevokePerson", people_pb2.RevokePersonRequest, people_pb2.RevokePersonResponse)
    """Ends all certificates, open calls, web sessions and invitations of a name."""
    renew_certificate = Call(
        "RenewCertificate", people_pb2.RenewCertificateRequest, people_pb2.RenewCertificateResponse
    )
    """A new certificate for who came by an invitation (`Principal.invited`); one of `admin-cert` ends when it was meant
    to."""


class RegistryService(Service[Way]):
    """Upstream registries."""

    DESCRIPTOR = registries_pb2.DESCRIPTOR.services_by_name["RegistryService"]

    list_registries = Call(
        "ListRegistries", registries_pb2.ListRegistriesRequest, registries_pb2.ListRegistriesResponse
    )
    """All of which something was said."""
    set_registry = Call("SetRegistry", registries_pb2.SetRegistryRequest, registries_pb2.SetRegistryResponse)
    """Sets mirrors and login of one."""
    delete_registry = Call(
        "DeleteRegistry", registries_pb2.DeleteRegistryRequest, registries_pb2.DeleteRegistryResponse
    )
    """Forgets one."""


class RelayService(Service[Way]):
    """Byte streams to something on a node, over the connection that its agent opened."""

    DESCRIPTOR = relays_pb2.DESCRIPTOR.services_by_name["RelayService"]

    open_relay = Exchange("OpenRelay", relays_pb2.OpenRelayRequest, relays_pb2.OpenRelayResponse)
    """One byte stream to the apiserver of a cluster."""


class SnapshotService(Service[Way]):
    """Snapshots of etcd."""

    DESCRIPTOR = snapshots_pb2.DESCRIPTOR.services_by_name["SnapshotService"]

    create_snapshot = Call("CreateSnapshot", snapshots_pb2.CreateSnapshotRequest, snapshots_pb2.CreateSnapshotResponse)
    """Has a reachable control plane make a snapshot and verify it."""
    list_snapshots = Call("ListSnapshots", snapshots_pb2.ListSnapshotsRequest, snapshots_pb2.ListSnapshotsResponse)
    """The snapshots on all reachable control planes of a cluster."""
    export_snapshot = Stream(
        "ExportSnapshot", snapshots_pb2.ExportSnapshotRequest, snapshots_pb2.ExportSnapshotResponse
    )
    """The content of one."""


class WebService(Service[Way]):
    """The dashboard."""

    DESCRIPTOR = web_pb2.DESCRIPTOR.services_by_name["WebService"]

    get_web = Call("GetWeb", web_pb2.GetWebRequest, web_pb2.GetWebResponse)
    """Where it is."""
    create_web_session = Call("CreateWebSession", web_pb2.CreateWebSessionRequest, web_pb2.CreateWebSessionResponse)
    """Makes a code for a browser, or a token for Prometheus."""
    list_web_sessions = Call("ListWebSessions", web_pb2.ListWebSessionsRequest, web_pb2.ListWebSessionsResponse)
    """Who is signed in."""
    all_web_sessions = Listing("ListWebSessions", web_pb2.ListWebSessionsRequest, web_pb2.WebSession, "sessions")
    """What all pages of `list_web_sessions` hold."""
    revoke_web_session = Call("RevokeWebSession", web_pb2.RevokeWebSessionRequest, web_pb2.RevokeWebSessionResponse)
    """Ends a session, also its open pages."""
    open_web_relay = Exchange("OpenWebRelay", web_pb2.OpenWebRelayRequest, web_pb2.OpenWebRelayResponse)
    """One connection to the dashboard, which needs no port of its own for it."""


class Services(Generic[Way]):
    def __init__(self, way: Way) -> None:
        self._way = way
        self.audit = AuditService(way)
        self.clusters = ClusterService(way)
        self.docker = DockerService(way)
        self.events = EventService(way)
        self.fleet = FleetService(way)
        self.images = ImageService(way)
        self.nodes = NodeService(way)
        self.tokens = TokenService(way)
        self.operations = OperationService(way)
        self.people = PeopleService(way)
        self.registries = RegistryService(way)
        self.relays = RelayService(way)
        self.snapshots = SnapshotService(way)
        self.web = WebService(way)
