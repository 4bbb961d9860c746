fairlead_agent_certificate_end_timestamp_seconds:
  labels: [cluster, node]
  type: gauge
fairlead_agent_cpu_seconds_total:
  labels: [cluster, node]
  type: counter
fairlead_agent_info:
  labels: [cluster, node, version]
  type: gauge
fairlead_agent_memory_bytes:
  labels: [cluster, node]
  type: gauge
fairlead_agent_upgrade_nodes:
  labels: [state]
  type: gauge
fairlead_calls_total:
  labels: [method, outcome]
  type: counter
fairlead_cluster_ca_expiration_timestamp_seconds:
  labels: [ca, cluster]
  type: gauge
fairlead_cluster_certificate_expiration_timestamp_seconds:
  labels: [ca, cluster]
  type: gauge
fairlead_cluster_certificates_unreported:
  labels: [ca, cluster]
  type: gauge
fairlead_cluster_restore_running:
  labels: [cluster]
  type: gauge
fairlead_cluster_restore_unconfirmed:
  labels: [cluster]
  type: gauge
fairlead_cluster_revision:
  labels: [cluster]
  type: gauge
fairlead_cluster_snapshot_copies:
  labels: [cluster, location]
  type: gauge
fairlead_cluster_snapshot_failing:
  labels: [cluster, step]
  type: gauge
fairlead_cluster_snapshot_interval_seconds:
  labels: [cluster]
  type: gauge
fairlead_cluster_snapshot_timestamp_seconds:
  labels: [cluster]
  type: gauge
fairlead_cluster_snapshot_verification_failed:
  labels: [cluster]
  type: gauge
fairlead_cluster_snapshot_verified_timestamp_seconds:
  labels: [cluster]
  type: gauge
fairlead_cluster_state:
  labels: [cluster, state]
  type: gauge
fairlead_cluster_volume_backup_interval_seconds:
  labels: [cluster]
  type: gauge
fairlead_components:
  labels: [cluster, state]
  type: gauge
fairlead_concerns:
  labels: [cluster, severity, subject]
  type: gauge
fairlead_controller_backup_timestamp_seconds:
  labels: []
  type: gauge
fairlead_controller_disk_free_bytes:
  labels: []
  type: gauge
fairlead_controller_event_loop_lag_seconds:
  labels: []
  type: gauge
fairlead_controller_event_loop_stalls_total:
  labels: []
  type: counter
fairlead_controller_info:
  labels: [version]
  type: gauge
fairlead_controller_leader_since_timestamp_seconds:
  labels: []
  type: gauge
fairlead_controllers:
  labels: [role]
  type: gauge
fairlead_credential_expiration_timestamp_seconds:
  labels: [cluster, kind, name]
  type: gauge
fairlead_credential_expiring:
  labels: [cluster, kind, name]
  type: gauge
fairlead_database_info:
  labels: [kind]
  type: gauge
fairlead_fleet_ca_dependents:
  labels: []
  type: gauge
fairlead_fleet_ca_expiry_timestamp_seconds:
  labels: []
  type: gauge
fairlead_node_cordoned:
  labels: [cluster, node]
  type: gauge
fairlead_node_cpu_ratio:
  labels: [cluster, node]
  type: gauge
fairlead_node_disk_free_bytes:
  labels: [cluster, node, purpose]
  type: gauge
fairlead_node_disk_size_bytes:
  labels: [cluster, node, purpose]
  type: gauge
fairlead_node_memory_size_bytes:
  labels: [cluster, node]
  type: gauge
fairlead_node_memory_used_bytes:
  labels: [cluster, node]
  type: gauge
fairlead_node_reboot_required:
  labels: [cluster, node]
  type: gauge
fairlead_node_reports_dropped_total:
  labels: [kind]
  type: counter
fairlead_node_up:
  labels: [cluster, node]
  type: gauge
fairlead_nodes:
  labels: [cluster, health]
  type: gauge
process_cpu_seconds_total:
  labels: []
  type: counter
process_max_fds:
  labels: []
  type: gauge
process_open_fds:
  labels: []
  type: gauge
process_resident_memory_bytes:
  labels: []
  type: gauge
process_start_time_seconds:
  labels: []
  type: gauge
process_virtual_memory_bytes:
  labels: []
  type: gauge
