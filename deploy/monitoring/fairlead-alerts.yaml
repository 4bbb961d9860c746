# Prometheus alerting rules. The controller detects errors and warnings, so alerts agree with `fairlead status`.
groups:
  - name: fairlead
    rules:
      - alert: FairleadControllerAway
        expr: up{job="fairlead"} == 0 or absent(up{job="fairlead"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape the Fairlead controller, so no other Fairlead alert can fire."
          description: "Check that the controller is running. Run `fairlead web ls` to check that the metrics token has not expired."
      - alert: FairleadError
        expr: fairlead_concerns{severity="error"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Fairlead reports an error in {{ or $labels.cluster `the fleet` }}: {{ $labels.subject }}."
          description: "Run `fairlead status` to see the error, its cause and the fix."
      - alert: FairleadWarning
        expr: fairlead_concerns{severity="warning"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Fairlead reports a warning in {{ or $labels.cluster `the fleet` }}: {{ $labels.subject }}."
          description: "Run `fairlead status` to see the warning and the fix."
      - alert: FairleadChangeTakesLong
        expr: fairlead_cluster_state{state=~"changing|deleting"} == 1
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has been {{ $labels.state }} for more than 2 hours."
          description: "Run `fairlead why {{ $labels.cluster }}` to see what is blocking the operation."
      - alert: FairleadUpgradeStalled
        # A new phase or wave has other labels, which restarts the hour.
        expr: max without (state) (fairlead_cluster_rolling_phase{state!="paused"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} of cluster {{ $labels.cluster }} has not progressed in phase {{ $labels.phase }} for 1 hour."
          description: "Run `fairlead why {{ $labels.cluster }}` to see what the phase waits for, and how to resume or undo it."
      - alert: FairleadSnapshotMissing
        expr: fairlead_cluster_snapshot_timestamp_seconds == 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no available etcd snapshot."
          description: "Run `fairlead backup snapshot create {{ $labels.cluster }}` to back up etcd."
      - alert: FairleadSnapshotOld
        expr: >-
          time() - (fairlead_cluster_snapshot_timestamp_seconds > 0)
          > ((fairlead_cluster_snapshot_interval_seconds > 0) + 3600 or fairlead_cluster_snapshot_interval_seconds + 7 * 86400)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The newest etcd snapshot of cluster {{ $labels.cluster }} is {{ $value | humanizeDuration }} old."
          description: "Run `fairlead status` to see why, and `fairlead backup snapshot create {{ $labels.cluster }}` to back up etcd."
      - alert: FairleadSnapshotUnverified
        expr: >-
          fairlead_cluster_snapshot_verification_failed == 1
          or max without (step) (fairlead_cluster_snapshot_failing{step="verify"}) == 1
          or fairlead_cluster_snapshot_timestamp_seconds - fairlead_cluster_snapshot_verified_timestamp_seconds
          > (fairlead_cluster_snapshot_interval_seconds > 0) + 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The newest etcd snapshots of cluster {{ $labels.cluster }} failed verification or cannot be verified."
          description: "Run `fairlead status` to see the error, and `fairlead backup snapshot ls {{ $labels.cluster }}` to find a verified snapshot."
      - alert: FairleadSnapshotCopyFailing
        expr: fairlead_cluster_snapshot_failing{step=~"copy-to-.*"} == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "etcd snapshots of cluster {{ $labels.cluster }} cannot be copied off their node ({{ $labels.step }})."
          description: "Run `fairlead status` to see the error and the fix."
      - alert: FairleadSnapshotRetentionDoesNotFit
        expr: fairlead_cluster_snapshot_failing{step="retain"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The controller's disk is too full for the etcd snapshot retention of cluster {{ $labels.cluster }}."
          description: "Free disk space on the controller's server, or lower `spec.backups.retention`. Run `fairlead status` to see how many snapshots fit."
      - alert: FairleadVolumeBackupOverdue
        expr: max without (problem) (fairlead_volume_backup_problem{problem=~"missing|old|unverified"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "There is no recent verified backup of volume {{ $labels.claim }} in cluster {{ $labels.cluster }}."
          description: "Run `fairlead volume backup {{ $labels.claim }} --cluster {{ $labels.cluster }}` to create one or to see the error."
      - alert: FairleadVolumeBackupFailing
        expr: max without (problem) (fairlead_volume_backup_problem{problem=~"failed|suspect"}) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Backups of volume {{ $labels.claim }} in cluster {{ $labels.cluster }} cannot be created or verified."
          description: "Run `fairlead status` to see the error and the fix."
      - alert: FairleadVolumeBackupInconsistent
        expr: fairlead_volume_backup_problem{problem="separate"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Volume {{ $labels.claim }} in cluster {{ $labels.cluster }} is not backed up together with its pod's other volumes."
          description: "A database may not start from these backups. Run `fairlead status` to see the fix."
      - alert: FairleadVolumePruneFailing
        expr: fairlead_concerns{subject="volume-cleanup"} > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "Unused volume backup data of cluster {{ $labels.cluster }} cannot be deleted."
          description: "Run `fairlead status` to see the error and the fix."
      - alert: FairleadVolumeStorageFailing
        expr: fairlead_concerns{subject="volume-storage"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Volume backups of cluster {{ $labels.cluster }} cannot use the S3 storage."
          description: "Run `fairlead status` to see the error and the fix."
      - alert: FairleadControllerNodeBackupOld
        expr: time() - fairlead_controller_node_backup_timestamp_seconds > 2 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} has no backup of the Fairlead controller from the last 2 hours."
          description: "Run `fairlead backup show` to see the error."
      - alert: FairleadControllerS3BackupOld
        expr: time() - fairlead_controller_s3_backup_timestamp_seconds > 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The S3 storage has no backup of the Fairlead controller from the last 2 days."
          description: "Run `fairlead backup show` to see the error, and `fairlead backup create` to upload a backup."
      - alert: FairleadAgentCertificateEnds
        expr: (fairlead_agent_certificate_end_timestamp_seconds > 0) - time() < 5 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The agent certificate of node {{ $labels.node }} was not renewed and expires in less than 5 days."
          description: "Run `docker logs fairlead-agent` on the node to see why the renewal failed."
      - alert: FairleadClusterCAExpiresSoon
        expr: fairlead_cluster_ca_expiration_timestamp_seconds - time() < 180 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.ca }} CA of cluster {{ $labels.cluster }} expires in less than 180 days."
          description: "Run `fairlead cluster certs rotate {{ $labels.cluster }} --ca {{ $labels.ca }}` to replace the CA."
      - alert: FairleadClusterCertificateExpiresSoon
        expr: (fairlead_cluster_certificate_expiration_timestamp_seconds > 0) - time() < 30 * 86400
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "A node certificate from the {{ $labels.ca }} CA of cluster {{ $labels.cluster }} expires in less than 30 days."
          description: "Run `fairlead cluster certs ls {{ $labels.cluster }}` to find the node, and `fairlead status` to see the fix."
      - alert: FairleadFleetCAExpiresSoon
        expr: fairlead_fleet_ca_expiry_timestamp_seconds - time() < 180 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The fleet CA expires in less than 180 days."
          description: "Run `fairlead fleet rotate-ca` to replace the CA."
      - alert: FairleadCredentialExpiresSoon
        expr: fairlead_credential_expiring{kind!="fleet-ca"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.name }} expires within 60 days, and has not been renewed."
          description: "Run `fairlead status` to see the expiry and the fix."
      - alert: FairleadNoStandbyController
        expr: fairlead_controllers{role="standby"} == 0 and ignoring (role, kind) fairlead_database_info{kind="postgresql"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "No standby controller is running, so the Fairlead controller cannot fail over."
          description: "Run `fairlead fleet show` to list the controllers, and start the ones that are stopped or missing."
      - alert: FairleadNoSynchronousReplica
        expr: fairlead_concerns{subject="database-replication"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Fairlead's PostgreSQL database has no synchronous replica, so a database failover can lose changes."
          description: "Run `fairlead fleet show` to see the fix."
      - alert: FairleadLeaderChangesOften
        expr: changes(fairlead_controller_leader_since_timestamp_seconds[30m]) > 3
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The Fairlead controller failed over or restarted more than 3 times in 30 minutes."
          description: "Run `fairlead cluster events --kind leader-changed`, and search the controllers' logs for `lost leadership`."
      - alert: FairleadControllerFails
        expr: increase(fairlead_calls_total{outcome=~"INTERNAL|DATABASE_FAILED"}[15m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "API calls to {{ $labels.method }} are failing with an internal controller error."
          description: "Check the controller's log for the cause."
