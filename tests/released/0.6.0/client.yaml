AsyncClient: [sync, argument 1 is context, keyword context, context='', keyword timeout, timeout=None, keyword patience, patience=120.0]
AsyncClient.__aenter__: [async]
AsyncClient.__aexit__: [async]
AsyncClient.close: [async]
AsyncClient.wait: [async, argument 1 is operation, keyword operation, requires operation]
AsyncClient.within: [sync, argument 1 is timeout, keyword timeout, requires timeout]
Client: [sync, argument 1 is context, keyword context, context='', keyword timeout, timeout=None, keyword patience, patience=120.0]
Client.__enter__: [sync]
Client.__exit__: [sync]
Client.agents: ['upgrade_agents: Call UpgradeAgents', 'get_agent_upgrade: Call GetAgentUpgrade', 'cancel_agent_upgrade: Call
    CancelAgentUpgrade']
Client.audit: ['list_audit: Call ListAudit', 'all_audit: Listing ListAudit', 'watch_audit: Stream WatchAudit', 'verify_audit:
    Call VerifyAudit']
Client.backups: ['get_backup_settings: Call GetBackupSettings', 'set_s3_storage: Call SetS3Storage', 'delete_s3_storage: Call
    DeleteS3Storage', 'create_controller_backup: Call CreateControllerBackup']
Client.certificates: ['list_certificates: Call ListCertificates', 'all_certificates: Listing ListCertificates', 'rotate_keys:
    Call RotateKeys', 'approve_rotation: Call ApproveRotation', 'find_key_dependents: Call FindKeyDependents']
Client.close: [sync]
Client.clusters: ['validate_cluster: Call ValidateCluster', 'plan_cluster: Call PlanCluster', 'apply_cluster: Call ApplyCluster',
  'get_cluster: Call GetCluster', 'list_clusters: Call ListClusters', 'all_clusters: Listing ListClusters', 'delete_cluster:
    Call DeleteCluster', 'issue_kubeconfig: Call IssueKubeconfig', 'pause_rollout: Call PauseRollout', 'resume_rollout: Call
    ResumeRollout', 'list_revisions: Call ListRevisions', 'all_revisions: Listing ListRevisions', 'get_revision: Call GetRevision',
  'export_cluster: Call ExportCluster', 'get_hook_logs: Call GetHookLogs']
Client.dns: ['get_dns_failover: Call GetDnsFailover', 'set_dns_failover: Call SetDnsFailover', 'delete_dns_failover: Call
    DeleteDnsFailover']
Client.docker: ['list_containers: Call ListContainers', 'list_images: Call ListImages', 'inspect_docker: Call InspectDocker',
  'get_image_history: Call GetImageHistory', 'read_logs: Stream ReadLogs', 'watch_stats: Stream WatchStats', 'watch_docker_events:
    Stream WatchDockerEvents', 'create_container: Call CreateContainer', 'start_container: Call StartContainer', 'stop_container:
    Call StopContainer', 'restart_container: Call RestartContainer', 'remove_container: Call RemoveContainer', 'attach_container:
    Exchange AttachContainer', 'exec_container: Exchange ExecContainer', 'commit_container: Call CommitContainer', 'tag_image:
    Call TagImage', 'pull_image: Stream PullImage', 'build_image: Exchange BuildImage', 'create_container_with_options: Call
    CreateContainerWithOptions', 'kill_container: Call KillContainer', 'wait_container: Call WaitContainer', 'list_processes:
    Call ListProcesses', 'remove_image: Call RemoveImage', 'read_files: Stream ReadFiles', 'write_files: Exchange WriteFiles',
  'get_docker_version: Call GetDockerVersion']
Client.endpoints: ['get_endpoints: Call GetEndpoints', 'set_endpoints: Call SetEndpoints']
Client.events: ['list_events: Call ListEvents', 'all_events: Listing ListEvents', 'watch_events: Stream WatchEvents', 'explain:
    Call Explain']
Client.fleet: ['get_fleet: Call GetFleet', 'confirm_fleet: Call ConfirmFleet', 'list_concerns: Call ListConcerns', 'all_concerns:
    Listing ListConcerns', 'watch_fleet: Stream WatchFleet', 'get_metrics: Call GetMetrics']
Client.fleet_ca: ['get_fleet_ca: Call GetFleetCa', 'rotate_fleet_ca: Call RotateFleetCa', 'pause_fleet_ca_rotation: Call PauseFleetCaRotation',
  'resume_fleet_ca_rotation: Call ResumeFleetCaRotation', 'undo_fleet_ca_rotation: Call UndoFleetCaRotation', 'drop_fleet_ca:
    Call DropFleetCa', 'create_rejoin_token: Call CreateRejoinToken', 'get_ca_bundle: Call GetCaBundle', 'reissue_certificate:
    Call ReissueCertificate']
Client.images: ['list_fleet_images: Call ListFleetImages', 'find_missing_blobs: Call FindMissingBlobs', 'upload_blob: Exchange
    UploadBlob', 'put_fleet_image: Call PutFleetImage', 'verify_fleet_image: Call VerifyFleetImage', 'delete_fleet_image:
    Call DeleteFleetImage', 'prune_fleet_images: Call PruneFleetImages', 'list_running_images: Call ListRunningImages', 'get_running_layer:
    Stream GetRunningLayer', 'find_missing_images: Call FindMissingImages', 'prefetch_images: Stream PrefetchImages']
Client.kubeconfigs: ['issue_credential: Call IssueCredential', 'issue_static_credential: Call IssueStaticCredential', 'list_kubeconfigs:
    Call ListKubeconfigs', 'all_kubeconfigs: Listing ListKubeconfigs']
Client.nodes: ['get_node: Call GetNode', 'list_nodes: Call ListNodes', 'all_nodes: Listing ListNodes', 'check_nodes: Call
    CheckNodes', 'forget_node: Call ForgetNode', 'list_waiting_servers: Call ListWaitingServers', 'all_waiting_servers: Listing
    ListWaitingServers', 'accept_server: Call AcceptServer', 'refuse_server: Call RefuseServer', 'cordon_node: Call CordonNode',
  'uncordon_node: Call UncordonNode', 'preview_drain: Call PreviewDrain', 'drain_node: Stream DrainNode', 'remove_node: Call
    RemoveNode', 'label_node: Call LabelNode', 'replace_node: Call ReplaceNode']
Client.notifications: ['get_notification_settings: Call GetNotificationSettings', 'add_destination: Call AddDestination',
  'remove_destination: Call RemoveDestination', 'test_destinations: Call TestDestinations', 'create_silence: Call CreateSilence',
  'delete_silence: Call DeleteSilence', 'set_patch_check: Call SetPatchCheck']
Client.operations: ['get_operation: Call GetOperation', 'list_operations: Call ListOperations', 'all_operations: Listing ListOperations',
  'watch_operation: Stream WatchOperation', 'get_activities: Call GetActivities']
Client.people: ['invite_person: Call InvitePerson', 'create_credential: Call CreateCredential', 'list_people: Call ListPeople',
  'all_people: Listing ListPeople', 'revoke_person: Call RevokePerson', 'renew_certificate: Call RenewCertificate']
Client.reboots: ['reboot_nodes: Call RebootNodes', 'cancel_reboot: Call CancelReboot']
Client.registries: ['list_registries: Call ListRegistries', 'set_registry: Call SetRegistry', 'delete_registry: Call DeleteRegistry',
  'get_proxy: Call GetProxy', 'set_proxy: Call SetProxy', 'delete_proxy: Call DeleteProxy']
Client.rehearsals: ['rehearse_cluster: Call RehearseCluster']
Client.relays: ['open_relay: Exchange OpenRelay']
Client.restores: ['restore_snapshot: Call RestoreSnapshot', 'recover_cluster: Call RecoverCluster', 'confirm_restore: Call
    ConfirmRestore', 'undo_restore: Call UndoRestore']
Client.rollbacks: ['undo_rollout: Call UndoRollout']
Client.snapshots: ['create_snapshot: Call CreateSnapshot', 'list_snapshots: Call ListSnapshots', 'export_snapshot: Stream
    ExportSnapshot', 'import_snapshot: Exchange ImportSnapshot', 'verify_snapshot: Call VerifySnapshot', 'delete_snapshot:
    Call DeleteSnapshot']
Client.sso: ['get_sso_settings: Call GetSsoSettings', 'set_sso_settings: Call SetSsoSettings', 'delete_sso_settings: Call
    DeleteSsoSettings', 'allow_sso_user: Call AllowSsoUser']
Client.tenants: ['list_tenants: Call ListTenants', 'all_tenants: Listing ListTenants', 'get_tenant_usage: Call GetTenantUsage',
  'all_get_tenant_usage: Listing GetTenantUsage']
Client.tokens: ['create_token: Call CreateToken', 'list_tokens: Call ListTokens', 'all_tokens: Listing ListTokens', 'revoke_token:
    Call RevokeToken']
Client.volumes: ['list_volumes: Call ListVolumes', 'all_volumes: Listing ListVolumes', 'back_up_volumes: Call BackUpVolumes',
  'restore_volume: Call RestoreVolume', 'restore_missing_volumes: Call RestoreMissingVolumes', 'move_volume: Call MoveVolume',
  'confirm_volume: Call ConfirmVolume', 'undo_volume: Call UndoVolume', 'watch_volume_operations: Stream WatchVolumeOperations',
  'export_volume_password: Call ExportVolumePassword', 'delete_volume_backups: Call DeleteVolumeBackups']
Client.wait: [sync, argument 1 is operation, keyword operation, requires operation]
Client.web: ['get_web: Call GetWeb', 'create_web_session: Call CreateWebSession', 'list_web_sessions: Call ListWebSessions',
  'all_web_sessions: Listing ListWebSessions', 'revoke_web_session: Call RevokeWebSession', 'open_web_relay: Exchange OpenWebRelay']
Client.within: [sync, argument 1 is timeout, keyword timeout, requires timeout]
Context: [attribute name, attribute endpoint, attribute fleet_id, attribute authority, attribute certificate, attribute key,
  attribute file, attribute sso_endpoint, attribute endpoints, attribute sso_endpoints, attribute takeover_endpoints, sync,
  argument 1 is name, keyword name, requires name, argument 2 is endpoint, keyword endpoint, requires endpoint, argument 3
    is fleet_id, keyword fleet_id, requires fleet_id, argument 4 is authority, keyword authority, requires authority, argument
    5 is certificate, keyword certificate, requires certificate, argument 6 is key, keyword key, requires key, argument 7
    is file, keyword file, file='', argument 8 is sso_endpoint, keyword sso_endpoint, sso_endpoint='', argument 9 is endpoints,
  keyword endpoints, endpoints=(), argument 10 is sso_endpoints, keyword sso_endpoints, sso_endpoints=(), argument 11 is takeover_endpoints,
  keyword takeover_endpoints, takeover_endpoints=()]
Denied: [subclass of FairleadError, code=PERMISSION_DENIED, attribute message, attribute next_step, attribute problems, attribute
    reason, sync, argument 1 is message, keyword message, requires message, argument 2 is next_step, keyword next_step, next_step='',
  argument 3 is problems, keyword problems, problems=(), argument 4 is reason, keyword reason, reason='']
Exists: [subclass of FairleadError, code=ALREADY_EXISTS, attribute message, attribute next_step, attribute problems, attribute
    reason, sync, argument 1 is message, keyword message, requires message, argument 2 is next_step, keyword next_step, next_step='',
  argument 3 is problems, keyword problems, problems=(), argument 4 is reason, keyword reason, reason='']
FairleadError: [code=UNKNOWN, attribute message, attribute next_step, attribute problems, attribute reason, sync, argument
    1 is message, keyword message, requires message, argument 2 is next_step, keyword next_step, next_step='', argument 3
    is problems, keyword problems, problems=(), argument 4 is reason, keyword reason, reason='']
Invalid: [subclass of FairleadError, code=INVALID_ARGUMENT, attribute message, attribute next_step, attribute problems, attribute
    reason, sync, argument 1 is message, keyword message, requires message, argument 2 is next_step, keyword next_step, next_step='',
  argument 3 is problems, keyword problems, problems=(), argument 4 is reason, keyword reason, reason='']
Missing: [subclass of FairleadError, code=NOT_FOUND, attribute message, attribute next_step, attribute problems, attribute
    reason, sync, argument 1 is message, keyword message, requires message, argument 2 is next_step, keyword next_step, next_step='',
  argument 3 is problems, keyword problems, problems=(), argument 4 is reason, keyword reason, reason='']
NoController: [subclass of Unreachable, subclass of FairleadError, code=UNAVAILABLE, attribute message, attribute next_step,
  attribute problems, attribute reason, sync, argument 1 is message, keyword message, requires message, argument 2 is next_step,
  keyword next_step, next_step='', argument 3 is problems, keyword problems, problems=(), argument 4 is reason, keyword reason,
  reason='']
Overdue: [subclass of Unreachable, subclass of FairleadError, code=DEADLINE_EXCEEDED, attribute message, attribute next_step,
  attribute problems, attribute reason, sync, argument 1 is message, keyword message, requires message, argument 2 is next_step,
  keyword next_step, next_step='', argument 3 is problems, keyword problems, problems=(), argument 4 is reason, keyword reason,
  reason='']
Problem: [attribute where, attribute what, sync, argument 1 is where, keyword where, requires where, argument 2 is what, keyword
    what, requires what]
Reason: [SPEC_INVALID=SPEC_INVALID, PLAN_CHANGED=PLAN_CHANGED, CLUSTER_CHANGED=CLUSTER_CHANGED, CLUSTER_DELETING=CLUSTER_DELETING,
  CLUSTER_FIXED=CLUSTER_FIXED, ADDRESS_TAKEN=ADDRESS_TAKEN, NODES_LACKING=NODES_LACKING, CHECKS_FAILED=CHECKS_FAILED, CONTROL_PLANE_LACKING=CONTROL_PLANE_LACKING,
  APPLY_REQUIRED=APPLY_REQUIRED, OPERATION_IN_PROGRESS=OPERATION_IN_PROGRESS, SNAPSHOT_DAMAGED=SNAPSHOT_DAMAGED, SNAPSHOT_INCOMPATIBLE=SNAPSHOT_INCOMPATIBLE,
  SNAPSHOT_IN_USE=SNAPSHOT_IN_USE, SNAPSHOT_KEY_MISSING=SNAPSHOT_KEY_MISSING, NO_RESTORE=NO_RESTORE, NO_REBOOT=NO_REBOOT,
  MEMBER_UNHEALTHY=MEMBER_UNHEALTHY, OUTAGE_NOT_ALLOWED=OUTAGE_NOT_ALLOWED, QUORUM_AVAILABLE=QUORUM_AVAILABLE, AGENT_TOO_OLD=AGENT_TOO_OLD,
  HOOKS_UNDECIDED=HOOKS_UNDECIDED, RELEASE_REFUSED=RELEASE_REFUSED, NOTIFICATION_FAILED=NOTIFICATION_FAILED, DNS_PROVIDER_FAILED=DNS_PROVIDER_FAILED,
  STORAGE_FAILED=STORAGE_FAILED, STORAGE_NOT_OWNED=STORAGE_NOT_OWNED, DRILL_READ_ONLY=DRILL_READ_ONLY, VOLUME_NOT_FOUND=VOLUME_NOT_FOUND,
  VOLUME_BACKUP_NEEDED=VOLUME_BACKUP_NEEDED, VOLUME_BACKUP_NOT_FOUND=VOLUME_BACKUP_NOT_FOUND, VOLUME_BACKUP_UNCERTAIN=VOLUME_BACKUP_UNCERTAIN,
  VOLUME_LOCATION_UNCERTAIN=VOLUME_LOCATION_UNCERTAIN, FREEZE_TOO_LONG=FREEZE_TOO_LONG, VOLUME_IN_USE=VOLUME_IN_USE, CONTROLLER_SERVING=CONTROLLER_SERVING,
  BACKUP_AMBIGUOUS=BACKUP_AMBIGUOUS, UPGRADE_BLOCKED=UPGRADE_BLOCKED, UPGRADE_IRREVERSIBLE=UPGRADE_IRREVERSIBLE, UPDATE_UNDONE=UPDATE_UNDONE,
  ROLLOUT_PAUSED=ROLLOUT_PAUSED, CHANGES_PENDING=CHANGES_PENDING, RESTORE_UNCONFIRMED=RESTORE_UNCONFIRMED, NOT_ENCRYPTED=NOT_ENCRYPTED,
  NO_ROTATION=NO_ROTATION, ROTATION_IRREVERSIBLE=ROTATION_IRREVERSIBLE, CLUSTER_NOT_FOUND=CLUSTER_NOT_FOUND, NODE_NOT_FOUND=NODE_NOT_FOUND,
  TOKEN_NOT_FOUND=TOKEN_NOT_FOUND, OPERATION_NOT_FOUND=OPERATION_NOT_FOUND, SNAPSHOT_NOT_FOUND=SNAPSHOT_NOT_FOUND, REGISTRY_NOT_FOUND=REGISTRY_NOT_FOUND,
  DESTINATION_NOT_FOUND=DESTINATION_NOT_FOUND, SILENCE_NOT_FOUND=SILENCE_NOT_FOUND, REVISION_NOT_FOUND=REVISION_NOT_FOUND,
  PERSON_NOT_FOUND=PERSON_NOT_FOUND, SESSION_NOT_FOUND=SESSION_NOT_FOUND, RESOURCE_NAME_INVALID=RESOURCE_NAME_INVALID, PAGE_TOKEN_INVALID=PAGE_TOKEN_INVALID,
  ROLE_TOO_LOW=ROLE_TOO_LOW, OTHER_CLUSTER=OTHER_CLUSTER, PERSON_REVOKED=PERSON_REVOKED, RATE_LIMITED=RATE_LIMITED, REQUEST_TOO_LARGE=REQUEST_TOO_LARGE,
  SSO_NOT_CONFIGURED=SSO_NOT_CONFIGURED, SSO_PROVIDER_FAILED=SSO_PROVIDER_FAILED, SSO_LOGIN_FAILED=SSO_LOGIN_FAILED, SSO_GROUP_NOT_MAPPED=SSO_GROUP_NOT_MAPPED,
  SSO_NOT_ALLOWED=SSO_NOT_ALLOWED, CA_DROPPED=CA_DROPPED, CA_IN_USE=CA_IN_USE, CONTEXT_OUTDATED=CONTEXT_OUTDATED, NODE_POLICY=NODE_POLICY,
  NODE_CONNECTED=NODE_CONNECTED, NODE_NEEDED=NODE_NEEDED, NODE_NOT_EMPTY=NODE_NOT_EMPTY, NODE_FREE=NODE_FREE, NODE_LEAVING=NODE_LEAVING,
  LABELS_AMBIGUOUS=LABELS_AMBIGUOUS, NODE_REMOVED=NODE_REMOVED, NODE_AWAY=NODE_AWAY, NODE_LOST=NODE_LOST, NODE_OVERDUE=NODE_OVERDUE,
  DATABASE_FAILED=DATABASE_FAILED, CONTAINER_NOT_FOUND=CONTAINER_NOT_FOUND, CONTAINER_NAME_TAKEN=CONTAINER_NAME_TAKEN, CONTAINER_RUNNING=CONTAINER_RUNNING,
  CONTAINER_STOPPED=CONTAINER_STOPPED, CONTAINER_PAUSED=CONTAINER_PAUSED, CONTAINER_PROTECTED=CONTAINER_PROTECTED, IMAGE_NOT_FOUND=IMAGE_NOT_FOUND,
  IMAGE_NOT_PULLED=IMAGE_NOT_PULLED, IMAGE_PINNED=IMAGE_PINNED, IMAGE_QUOTA_EXCEEDED=IMAGE_QUOTA_EXCEEDED, IMAGE_USE_UNKNOWN=IMAGE_USE_UNKNOWN,
  PORT_TAKEN=PORT_TAKEN, DISK_FULL=DISK_FULL, DOCKER_AWAY=DOCKER_AWAY, COMPOSE_INVALID=COMPOSE_INVALID, COMPOSE_UNSUPPORTED=COMPOSE_UNSUPPORTED,
  PROJECT_LOCKED=PROJECT_LOCKED, RELEASE_REJECTED=RELEASE_REJECTED, RELEASE_FAILED=RELEASE_FAILED]
Refused: [subclass of FairleadError, code=FAILED_PRECONDITION, attribute message, attribute next_step, attribute problems,
  attribute reason, sync, argument 1 is message, keyword message, requires message, argument 2 is next_step, keyword next_step,
  next_step='', argument 3 is problems, keyword problems, problems=(), argument 4 is reason, keyword reason, reason='']
SlowController: [subclass of Overdue, subclass of Unreachable, subclass of FairleadError, code=DEADLINE_EXCEEDED, attribute
    message, attribute next_step, attribute problems, attribute reason, sync, argument 1 is message, keyword message, requires
    message, argument 2 is next_step, keyword next_step, next_step='', argument 3 is problems, keyword problems, problems=(),
  argument 4 is reason, keyword reason, reason='']
Unidentified: [subclass of FairleadError, code=UNAUTHENTICATED, attribute message, attribute next_step, attribute problems,
  attribute reason, sync, argument 1 is message, keyword message, requires message, argument 2 is next_step, keyword next_step,
  next_step='', argument 3 is problems, keyword problems, problems=(), argument 4 is reason, keyword reason, reason='']
Unreachable: [subclass of FairleadError, code=UNAVAILABLE, attribute message, attribute next_step, attribute problems, attribute
    reason, sync, argument 1 is message, keyword message, requires message, argument 2 is next_step, keyword next_step, next_step='',
  argument 3 is problems, keyword problems, problems=(), argument 4 is reason, keyword reason, reason='']
read_import_requests: [sync, argument 1 is cluster, keyword cluster, requires cluster, argument 2 is path, keyword path, requires
    path, argument 3 is encryption_config, keyword encryption_config, encryption_config=b'']
read_source: [sync, argument 1 is file, keyword file, requires file]
