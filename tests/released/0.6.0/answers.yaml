fleet:
  node ls -o json:
    code: 0
    keys: [': list', '[].address: str', '[].agent_version: str', '[].architecture: str', '[].boot_id: str', '[].certificate_expire_time:
        null', '[].cluster: str', '[].concerns: list', '[].cordoned: bool', '[].cpus: number', '[].create_time: str', '[].docker_version:
        str', '[].external_addresses: list', '[].health: str', '[].id: str', '[].kernel: str', '[].labels.disk: str', '[].largest_volumes:
        list', '[].last_seen_time: str', '[].leaving: bool', '[].lost: bool', '[].memory_bytes: number', '[].name: str', '[].orphans:
        list', '[].os: str', '[].pool: str', '[].reboot_required: bool', '[].role: str', '[].state: str', '[].usage.cpu: number', '[].usage.disks:
        list', '[].usage.memory_bytes: number', '[].usage.time: null', '[].wanted_cluster: str']
  node show lab-1 -o json:
    code: 0
    keys: ['.address: str', '.agent_version: str', '.architecture: str', '.boot_id: str', '.certificate_expire_time: null', '.cluster:
        str', '.concerns: list', '.cordoned: bool', '.cpus: number', '.create_time: str', '.docker_version: str', '.external_addresses:
        list', '.health: str', '.id: str', '.kernel: str', '.labels.disk: str', '.largest_volumes: list', '.last_seen_time: str', '.leaving:
        bool', '.lost: bool', '.memory_bytes: number', '.name: str', '.orphans: list', '.os: str', '.pool: str', '.reboot_required:
        bool', '.role: str', '.state: str', '.usage.cpu: number', '.usage.disks: list', '.usage.memory_bytes: number', '.usage.time:
        null', '.wanted_cluster: str']
  node check lab-1 -o json:
    code: 0
    keys: [': list', '[].clock_offset_seconds: number', '[].findings: list', '[].findings[].check: str', '[].findings[].cure: str',
      '[].findings[].node: str', '[].findings[].reason: str', '[].findings[].severity: str', '[].node: str', '[].role: str']
  node check old-1 -o json:
    code: 1
    keys: [': list', '[].clock_offset_seconds: number', '[].findings: list', '[].findings[].check: str', '[].findings[].cure: str',
      '[].findings[].node: str', '[].findings[].reason: str', '[].findings[].severity: str', '[].node: str', '[].role: str']
  cluster validate -f cluster.yaml -o json:
    code: 0
    keys: ['.cluster: str', '.effective_yaml: str', '.notes: list']
  cluster validate -f cluster.yaml: {code: 0}
  plan -f cluster.yaml -o json:
    code: 2
    keys: ['.base_revision: number', '.cluster: str', '.data_deletions: list', '.findings: list', '.findings[].check: str', '.findings[].cure:
        str', '.findings[].node: str', '.findings[].reason: str', '.findings[].severity: str', '.image_changes: list', '.images.api-proxy:
        str', '.images.busybox: str', '.images.coredns: str', '.images.cri-dockerd: str', '.images.etcd: str', '.images.flannel: str',
      '.images.kube-apiserver: str', '.images.kube-controller-manager: str', '.images.kube-proxy: str', '.images.kube-scheduler: str',
      '.images.kubelet: str', '.images.local-path-provisioner: str', '.images.metrics-server: str', '.images.network-policies: str',
      '.images.pause: str', '.images.restic: str', '.impacts: list', '.kubernetes_version: str', '.missing_images.images: list', '.missing_images.unreachable_nodes:
        list', '.moves: list', '.moves[].action: str', '.moves[].component: str', '.moves[].details: list', '.moves[].details[]: str',
      '.moves[].from_hash: str', '.moves[].node: str', '.moves[].outage: bool', '.moves[].to_hash: str', '.moves[].waits_for: str',
      '.notes: list', '.notes[]: str', '.pin: str', '.releases: list', '.spec_changes: list', '.spec_changes[].action: str', '.spec_changes[].new_value:
        str', '.spec_changes[].old_value: str', '.spec_changes[].path: str', '.unchanged: bool', '.upgrade.from_version: str', '.upgrade.phases:
        list', '.upgrade.point_of_no_return: str', '.upgrade.to_version: str', '.upgrade.waves: list', '.waves: number']
  plan -f cluster.yaml: {code: 2}
  bundle show bundle.tar -o json:
    code: 0
    keys: ['.digest: str', '.fairlead: str', '.images: list', '.images[].distribution: null', '.images[].id: str', '.images[].manifest:
        str', '.images[].name: str', '.images[].origin: str', '.images[].parts: list', '.images[].platform: str', '.images[].project.licence:
        str', '.images[].project.name: str', '.images[].references: list', '.images[].references[]: str', '.images[].sbom.digest: str',
      '.images[].sbom.size: number', '.images[].size: number', '.images[].sources: list', '.mediaType: str', '.platform: str', '.platforms:
        list', '.platforms[]: str', '.programs: list', '.release: str', '.size: number']
  bundle verify bundle.tar: {code: 0}
  bundle import bundle.tar -o json:
    code: 0
    keys: ['.clusters: list', '.images: list', '.images[].create_time: str', '.images[].digest: str', '.images[].image_id: str', '.images[].new:
        bool', '.images[].platform: str', '.images[].reference: str', '.images[].size_bytes: number', '.images[].superseded: bool',
      '.registry: str', '.sent_blobs: number', '.sent_bytes: number']
  images ls -o json:
    code: 0
    keys: ['.images: list', '.images[].create_time: str', '.images[].digest: str', '.images[].image_id: str', '.images[].platform: str',
      '.images[].reference: str', '.images[].size_bytes: number', '.images[].superseded: bool', '.lost_images: list', '.node_platforms:
        list', '.pull_prefix: str', '.quota_bytes: number', '.refill_error: str', '.refilling: bool', '.registry: str', '.seeds: list',
      '.size_bytes: number', '.stores_platforms: bool']
  images rm example.com/one:1 -o json:
    code: 0
    keys: [': list', '[].freed_bytes: number', '[].kept_builds: list', '[].reference: str']
  images rm none:1: {code: 1}
  images prefetch -f cluster.yaml -o json:
    code: 0
    keys: [': list']
  apply -f cluster.yaml: {code: 0}
  cluster plan -f cluster.yaml: {code: 0}
  cluster plan -f cluster.yaml -o json:
    code: 0
    keys: ['.base_revision: number', '.cluster: str', '.data_deletions: list', '.findings: list', '.image_changes: list', '.images.api-proxy:
        str', '.images.busybox: str', '.images.coredns: str', '.images.cri-dockerd: str', '.images.etcd: str', '.images.flannel: str',
      '.images.kube-apiserver: str', '.images.kube-controller-manager: str', '.images.kube-proxy: str', '.images.kube-scheduler: str',
      '.images.kubelet: str', '.images.local-path-provisioner: str', '.images.metrics-server: str', '.images.network-policies: str',
      '.images.pause: str', '.images.restic: str', '.impacts: list', '.kubernetes_version: str', '.missing_images.images: list', '.missing_images.unreachable_nodes:
        list', '.moves: list', '.notes: list', '.pin: str', '.releases: list', '.spec_changes: list', '.unchanged: bool', '.upgrade.from_version:
        str', '.upgrade.phases: list', '.upgrade.point_of_no_return: str', '.upgrade.to_version: str', '.upgrade.waves: list', '.waves:
        number']
  cluster ls -o json:
    code: 0
    keys: [': list', '[].addons: list', '[].addons[].message: str', '[].addons[].name: str', '[].addons[].state: str', '[].applications.error:
        str', '[].applications.failed_cron_jobs: list', '[].applications.failing_sites: number', '[].applications.outdated_report_time:
        null', '[].applications.sites: list', '[].applications.total_sites: number', '[].applications.total_unready_workloads: number',
      '[].applications.total_workloads: number', '[].applications.unready_workloads: list', '[].backups.concerns: list', '[].backups.copies.controller:
        number', '[].backups.copies.node: number', '[].backups.copies.replica: number', '[].backups.copies.s3: number', '[].backups.failing_steps:
        list', '[].backups.interval_seconds: number', '[].backups.last_snapshot: str', '[].backups.last_verified_snapshot_time: null',
      '[].backups.next_snapshot_time: str', '[].backups.snapshots: number', '[].backups.verification_failed: bool', '[].component_counts.healthy:
        number', '[].component_counts.total: number', '[].component_counts.unknown: number', '[].components: list', '[].components[].component:
        str', '[].components[].hash: str', '[].components[].image: str', '[].components[].message: str', '[].components[].node: str',
      '[].components[].restarts: number', '[].components[].since: null', '[].components[].state: str', '[].concerns: list', '[].create_time:
        str', '[].endpoint: str', '[].images.api-proxy: str', '[].images.busybox: str', '[].images.coredns: str', '[].images.cri-dockerd:
        str', '[].images.etcd: str', '[].images.flannel: str', '[].images.kube-apiserver: str', '[].images.kube-controller-manager:
        str', '[].images.kube-proxy: str', '[].images.kube-scheduler: str', '[].images.kubelet: str', '[].images.local-path-provisioner:
        str', '[].images.metrics-server: str', '[].images.network-policies: str', '[].images.pause: str', '[].images.restic: str', '[].inherited_settings:
        list', '[].kubernetes_version: str', '[].last_snapshot_time: null', '[].name: str', '[].nodes: list', '[].nodes[]: str', '[].off_site_backups:
        list', '[].off_site_backups[].backed_up_items: number', '[].off_site_backups[].backup_time: null', '[].off_site_backups[].has_setting:
        bool', '[].off_site_backups[].kind: str', '[].off_site_backups[].state: str', '[].off_site_backups[].total_items: number', '[].paused:
        bool', '[].phased_operation.cluster: str', '[].phased_operation.create_time: null', '[].phased_operation.end_time: null', '[].phased_operation.error:
        str', '[].phased_operation.kind: str', '[].phased_operation.name: str', '[].phased_operation.node: str', '[].phased_operation.phases:
        list', '[].phased_operation.principal: str', '[].phased_operation.restore.awaits_confirmation: bool', '[].phased_operation.restore.findings:
        list', '[].phased_operation.restore.lost_nodes: list', '[].phased_operation.restore.members: list', '[].phased_operation.restore.snapshot:
        str', '[].phased_operation.restore.undo_snapshot: str', '[].phased_operation.revision: number', '[].phased_operation.rolling.awaits_approval:
        bool', '[].phased_operation.rolling.can_undo: bool', '[].phased_operation.rolling.error: str', '[].phased_operation.rolling.from_version:
        str', '[].phased_operation.rolling.has_pending_changes: bool', '[].phased_operation.rolling.keys: list', '[].phased_operation.rolling.kind:
        str', '[].phased_operation.rolling.next_step: str', '[].phased_operation.rolling.on_hold: bool', '[].phased_operation.rolling.paused:
        bool', '[].phased_operation.rolling.snapshot: str', '[].phased_operation.rolling.to_version: str', '[].phased_operation.rolling.undoing:
        bool', '[].phased_operation.rolling.wave: list', '[].phased_operation.rolling.wave_deadline.expire_time: null', '[].phased_operation.rolling.wave_deadline.extension_seconds:
        number', '[].phased_operation.rolling.wave_deadline.node: str', '[].phased_operation.rolling.wave_deadline.stage: str', '[].phased_operation.state:
        str', '[].phased_operation.steps: list', '[].phased_operation.successor: str', '[].phased_operation.undo.operation: str', '[].phased_operation.undo.refusal:
        str', '[].phased_operation.undo.revision: number', '[].releases: list', '[].revision: number', '[].security.anonymous_restricted:
        bool', '[].security.audit_log: bool', '[].security.max_token_hours: number', '[].security.modern_ciphers: bool', '[].security.node_firewall:
        bool', '[].security.non_root_etcd: bool', '[].security.oidc_issuer_url: str', '[].security.pod_security_enforce: str', '[].security.pod_security_warn:
        str', '[].security.profile: str', '[].security.secrets_encryption: bool', '[].spec_yaml: str', '[].state: str', '[].update_time:
        str', '[].versions.coredns: str', '[].versions.etcd: str', '[].versions.flannel: str', '[].versions.local-path-provisioner:
        str', '[].versions.metrics-server: str', '[].versions.restic: str', '[].volume_copies.copied_volumes: number', '[].volume_copies.total_volumes:
        number', '[].volume_copies.volumes: list']
  cluster show lab -o json:
    code: 0
    keys: ['.addons: list', '.addons[].message: str', '.addons[].name: str', '.addons[].state: str', '.applications.error: str', '.applications.failed_cron_jobs:
        list', '.applications.failing_sites: number', '.applications.outdated_report_time: null', '.applications.sites: list', '.applications.total_sites:
        number', '.applications.total_unready_workloads: number', '.applications.total_workloads: number', '.applications.unready_workloads:
        list', '.backups.concerns: list', '.backups.copies.controller: number', '.backups.copies.node: number', '.backups.copies.replica:
        number', '.backups.copies.s3: number', '.backups.failing_steps: list', '.backups.interval_seconds: number', '.backups.last_snapshot:
        str', '.backups.last_verified_snapshot_time: null', '.backups.next_snapshot_time: str', '.backups.snapshots: number', '.backups.verification_failed:
        bool', '.component_counts.healthy: number', '.component_counts.total: number', '.component_counts.unknown: number', '.components:
        list', '.components[].component: str', '.components[].hash: str', '.components[].image: str', '.components[].message: str',
      '.components[].node: str', '.components[].restarts: number', '.components[].since: null', '.components[].state: str', '.concerns:
        list', '.create_time: str', '.endpoint: str', '.images.api-proxy: str', '.images.busybox: str', '.images.coredns: str', '.images.cri-dockerd:
        str', '.images.etcd: str', '.images.flannel: str', '.images.kube-apiserver: str', '.images.kube-controller-manager: str', '.images.kube-proxy:
        str', '.images.kube-scheduler: str', '.images.kubelet: str', '.images.local-path-provisioner: str', '.images.metrics-server:
        str', '.images.network-policies: str', '.images.pause: str', '.images.restic: str', '.inherited_settings: list', '.kubernetes_version:
        str', '.last_snapshot_time: null', '.name: str', '.nodes: list', '.nodes[]: str', '.off_site_backups: list', '.off_site_backups[].backed_up_items:
        number', '.off_site_backups[].backup_time: null', '.off_site_backups[].has_setting: bool', '.off_site_backups[].kind: str',
      '.off_site_backups[].state: str', '.off_site_backups[].total_items: number', '.paused: bool', '.phased_operation.cluster: str',
      '.phased_operation.create_time: null', '.phased_operation.end_time: null', '.phased_operation.error: str', '.phased_operation.kind:
        str', '.phased_operation.name: str', '.phased_operation.node: str', '.phased_operation.phases: list', '.phased_operation.principal:
        str', '.phased_operation.restore.awaits_confirmation: bool', '.phased_operation.restore.findings: list', '.phased_operation.restore.lost_nodes:
        list', '.phased_operation.restore.members: list', '.phased_operation.restore.snapshot: str', '.phased_operation.restore.undo_snapshot:
        str', '.phased_operation.revision: number', '.phased_operation.rolling.awaits_approval: bool', '.phased_operation.rolling.can_undo:
        bool', '.phased_operation.rolling.error: str', '.phased_operation.rolling.from_version: str', '.phased_operation.rolling.has_pending_changes:
        bool', '.phased_operation.rolling.keys: list', '.phased_operation.rolling.kind: str', '.phased_operation.rolling.next_step:
        str', '.phased_operation.rolling.on_hold: bool', '.phased_operation.rolling.paused: bool', '.phased_operation.rolling.snapshot:
        str', '.phased_operation.rolling.to_version: str', '.phased_operation.rolling.undoing: bool', '.phased_operation.rolling.wave:
        list', '.phased_operation.rolling.wave_deadline.expire_time: null', '.phased_operation.rolling.wave_deadline.extension_seconds:
        number', '.phased_operation.rolling.wave_deadline.node: str', '.phased_operation.rolling.wave_deadline.stage: str', '.phased_operation.state:
        str', '.phased_operation.steps: list', '.phased_operation.successor: str', '.phased_operation.undo.operation: str', '.phased_operation.undo.refusal:
        str', '.phased_operation.undo.revision: number', '.releases: list', '.revision: number', '.security.anonymous_restricted: bool',
      '.security.audit_log: bool', '.security.max_token_hours: number', '.security.modern_ciphers: bool', '.security.node_firewall:
        bool', '.security.non_root_etcd: bool', '.security.oidc_issuer_url: str', '.security.pod_security_enforce: str', '.security.pod_security_warn:
        str', '.security.profile: str', '.security.secrets_encryption: bool', '.spec_yaml: str', '.state: str', '.update_time: str',
      '.versions.coredns: str', '.versions.etcd: str', '.versions.flannel: str', '.versions.local-path-provisioner: str', '.versions.metrics-server:
        str', '.versions.restic: str', '.volume_copies.copied_volumes: number', '.volume_copies.total_volumes: number', '.volume_copies.volumes:
        list']
  cluster show lab --spec: {code: 0}
  cluster show none: {code: 1}
  status -o json:
    code: 0
    keys: ['.clusters: list', '.clusters[].addons: list', '.clusters[].addons[].message: str', '.clusters[].addons[].name: str', '.clusters[].addons[].state:
        str', '.clusters[].applications.error: str', '.clusters[].applications.failed_cron_jobs: list', '.clusters[].applications.failing_sites:
        number', '.clusters[].applications.outdated_report_time: null', '.clusters[].applications.sites: list', '.clusters[].applications.total_sites:
        number', '.clusters[].applications.total_unready_workloads: number', '.clusters[].applications.total_workloads: number', '.clusters[].applications.unready_workloads:
        list', '.clusters[].backups.concerns: list', '.clusters[].backups.copies.controller: number', '.clusters[].backups.copies.node:
        number', '.clusters[].backups.copies.replica: number', '.clusters[].backups.copies.s3: number', '.clusters[].backups.failing_steps:
        list', '.clusters[].backups.interval_seconds: number', '.clusters[].backups.last_snapshot: str', '.clusters[].backups.last_verified_snapshot_time:
        null', '.clusters[].backups.next_snapshot_time: str', '.clusters[].backups.snapshots: number', '.clusters[].backups.verification_failed:
        bool', '.clusters[].component_counts.healthy: number', '.clusters[].component_counts.total: number', '.clusters[].component_counts.unknown:
        number', '.clusters[].components: list', '.clusters[].components[].component: str', '.clusters[].components[].hash: str', '.clusters[].components[].image:
        str', '.clusters[].components[].message: str', '.clusters[].components[].node: str', '.clusters[].components[].restarts: number',
      '.clusters[].components[].since: null', '.clusters[].components[].state: str', '.clusters[].concerns: list', '.clusters[].create_time:
        str', '.clusters[].endpoint: str', '.clusters[].images.api-proxy: str', '.clusters[].images.busybox: str', '.clusters[].images.coredns:
        str', '.clusters[].images.cri-dockerd: str', '.clusters[].images.etcd: str', '.clusters[].images.flannel: str', '.clusters[].images.kube-apiserver:
        str', '.clusters[].images.kube-controller-manager: str', '.clusters[].images.kube-proxy: str', '.clusters[].images.kube-scheduler:
        str', '.clusters[].images.kubelet: str', '.clusters[].images.local-path-provisioner: str', '.clusters[].images.metrics-server:
        str', '.clusters[].images.network-policies: str', '.clusters[].images.pause: str', '.clusters[].images.restic: str', '.clusters[].inherited_settings:
        list', '.clusters[].kubernetes_version: str', '.clusters[].last_snapshot_time: null', '.clusters[].name: str', '.clusters[].nodes:
        list', '.clusters[].nodes[]: str', '.clusters[].off_site_backups: list', '.clusters[].off_site_backups[].backed_up_items: number',
      '.clusters[].off_site_backups[].backup_time: null', '.clusters[].off_site_backups[].has_setting: bool', '.clusters[].off_site_backups[].kind:
        str', '.clusters[].off_site_backups[].state: str', '.clusters[].off_site_backups[].total_items: number', '.clusters[].paused:
        bool', '.clusters[].phased_operation.cluster: str', '.clusters[].phased_operation.create_time: null', '.clusters[].phased_operation.end_time:
        null', '.clusters[].phased_operation.error: str', '.clusters[].phased_operation.kind: str', '.clusters[].phased_operation.name:
        str', '.clusters[].phased_operation.node: str', '.clusters[].phased_operation.phases: list', '.clusters[].phased_operation.principal:
        str', '.clusters[].phased_operation.restore.awaits_confirmation: bool', '.clusters[].phased_operation.restore.findings: list',
      '.clusters[].phased_operation.restore.lost_nodes: list', '.clusters[].phased_operation.restore.members: list', '.clusters[].phased_operation.restore.snapshot:
        str', '.clusters[].phased_operation.restore.undo_snapshot: str', '.clusters[].phased_operation.revision: number', '.clusters[].phased_operation.rolling.awaits_approval:
        bool', '.clusters[].phased_operation.rolling.can_undo: bool', '.clusters[].phased_operation.rolling.error: str', '.clusters[].phased_operation.rolling.from_version:
        str', '.clusters[].phased_operation.rolling.has_pending_changes: bool', '.clusters[].phased_operation.rolling.keys: list', '.clusters[].phased_operation.rolling.kind:
        str', '.clusters[].phased_operation.rolling.next_step: str', '.clusters[].phased_operation.rolling.on_hold: bool', '.clusters[].phased_operation.rolling.paused:
        bool', '.clusters[].phased_operation.rolling.snapshot: str', '.clusters[].phased_operation.rolling.to_version: str', '.clusters[].phased_operation.rolling.undoing:
        bool', '.clusters[].phased_operation.rolling.wave: list', '.clusters[].phased_operation.rolling.wave_deadline.expire_time: null',
      '.clusters[].phased_operation.rolling.wave_deadline.extension_seconds: number', '.clusters[].phased_operation.rolling.wave_deadline.node:
        str', '.clusters[].phased_operation.rolling.wave_deadline.stage: str', '.clusters[].phased_operation.state: str', '.clusters[].phased_operation.steps:
        list', '.clusters[].phased_operation.successor: str', '.clusters[].phased_operation.undo.operation: str', '.clusters[].phased_operation.undo.refusal:
        str', '.clusters[].phased_operation.undo.revision: number', '.clusters[].releases: list', '.clusters[].revision: number', '.clusters[].security.anonymous_restricted:
        bool', '.clusters[].security.audit_log: bool', '.clusters[].security.max_token_hours: number', '.clusters[].security.modern_ciphers:
        bool', '.clusters[].security.node_firewall: bool', '.clusters[].security.non_root_etcd: bool', '.clusters[].security.oidc_issuer_url:
        str', '.clusters[].security.pod_security_enforce: str', '.clusters[].security.pod_security_warn: str', '.clusters[].security.profile:
        str', '.clusters[].security.secrets_encryption: bool', '.clusters[].spec_yaml: str', '.clusters[].state: str', '.clusters[].update_time:
        str', '.clusters[].versions.coredns: str', '.clusters[].versions.etcd: str', '.clusters[].versions.flannel: str', '.clusters[].versions.local-path-provisioner:
        str', '.clusters[].versions.metrics-server: str', '.clusters[].versions.restic: str', '.clusters[].volume_copies.copied_volumes:
        number', '.clusters[].volume_copies.total_volumes: number', '.clusters[].volume_copies.volumes: list', '.concerns: list', '.nodes:
        list', '.nodes[].address: str', '.nodes[].agent_version: str', '.nodes[].architecture: str', '.nodes[].boot_id: str', '.nodes[].certificate_expire_time:
        null', '.nodes[].cluster: str', '.nodes[].concerns: list', '.nodes[].cordoned: bool', '.nodes[].cpus: number', '.nodes[].create_time:
        str', '.nodes[].docker_version: str', '.nodes[].external_addresses: list', '.nodes[].health: str', '.nodes[].id: str', '.nodes[].kernel:
        str', '.nodes[].labels.disk: str', '.nodes[].largest_volumes: list', '.nodes[].last_seen_time: str', '.nodes[].leaving: bool',
      '.nodes[].lost: bool', '.nodes[].memory_bytes: number', '.nodes[].name: str', '.nodes[].orphans: list', '.nodes[].os: str', '.nodes[].pool:
        str', '.nodes[].reboot_required: bool', '.nodes[].role: str', '.nodes[].state: str', '.nodes[].usage.cpu: number', '.nodes[].usage.disks:
        list', '.nodes[].usage.memory_bytes: number', '.nodes[].usage.time: null', '.nodes[].wanted_cluster: str', '.warnings: list']
  status: {code: 0}
  fleet show -o json:
    code: 0
    keys: ['.ahead_nodes: list', '.blocked_clusters: list', '.ca.dependents: list', '.ca.expire_time: str', '.ca.id: str', '.ca.rotation.create_time:
        null', '.ca.rotation.creator: str', '.ca.rotation.dependent_count: number', '.ca.rotation.dropped_ca_id: str', '.ca.rotation.kept_ca_id:
        str', '.ca.rotation.paused: bool', '.ca.rotation.phase: str', '.ca.rotation.phase_time: null', '.ca.rotation.undo: bool', '.connected_nodes:
        number', '.controller_version: str', '.create_time: str', '.departed_nodes: list', '.disk.free_bytes: number', '.disk.purpose:
        str', '.disk.total_bytes: number', '.endpoints: list', '.endpoints[]: str', '.enrolment_endpoint: str', '.fleet_endpoint: str',
      '.generation: number', '.high_availability.concerns: list', '.high_availability.controllers: list', '.high_availability.database:
        str', '.high_availability.replication: str', '.id: str', '.last_backup_time: null', '.lineage: str', '.nodes: number', '.recovering_nodes:
        list', '.restore_time: null']
  token create --label disk=ssd --ttl 10m -o json:
    code: 0
    keys: ['.command: str', '.expires: str', '.id: str', '.image: str', '.short_command: str', '.token: str']
  token ls -o json:
    code: 0
    keys: [': list', '[].approve: bool', '[].cluster: str', '[].count: number', '[].create_time: str', '[].creator: str', '[].expire_time:
        str', '[].joined: number', '[].label_rules: list', '[].labels.disk: str', '[].name: str', '[].node: str', '[].pool: str', '[].use_time:
        null']
  registry set registry.example.com --mirror mirror.example.com --username robot --password-file password: {code: 0}
  registry ls -o json:
    code: 0
    keys: [': list', '[].ca_certificates: list', '[].has_password: bool', '[].mirrors: list', '[].mirrors[]: str', '[].name: str', '[].pods:
        bool', '[].update_time: str', '[].username: str']
  registry rm registry.example.com: {code: 0}
  registry rm none.example.com: {code: 1}
  context ls -o json:
    code: 0
    keys: [': list', '[].current: bool', '[].endpoint: str', '[].endpoints: list', '[].endpoints[]: str', '[].expires: str', '[].fleet_id:
        str', '[].name: str', '[].principal: str', '[].role: str', '[].seconds_left: number']
  context show -o json:
    code: 0
    keys: ['.current: bool', '.endpoint: str', '.endpoints: list', '.endpoints[]: str', '.expires: str', '.fleet_id: str', '.name: str',
      '.principal: str', '.role: str', '.seconds_left: number']
  context show none: {code: 1}
  context use test: {code: 0}
  events -n 5 -o json:
    code: 0
    keys: [': list', '[].cause_id: number', '[].cluster: str', '[].component: str', '[].id: number', '[].kind: str', '[].message: str',
      '[].node: str', '[].principal: str', '[].time: str']
  kubeconfig lab --out lab.kubeconfig: {code: 0}
  node show none: {code: 1}
  nonsense: {code: 1}
  node: {code: 0}
  docker ps --node box -o json:
    code: 0
    keys: [': list', '[].containers: list', '[].containers[].addresses: list', '[].containers[].command: str', '[].containers[].created:
        number', '[].containers[].fairlead: str', '[].containers[].id: str', '[].containers[].image: str', '[].containers[].image_id:
        str', '[].containers[].local_volumes: number', '[].containers[].mounts: list', '[].containers[].names: list', '[].containers[].names[]:
        str', '[].containers[].networks: list', '[].containers[].platform: str', '[].containers[].ports: list', '[].containers[].ports[].ip:
        str', '[].containers[].ports[].private_port: number', '[].containers[].ports[].protocol: str', '[].containers[].ports[].public_port:
        number', '[].containers[].size_root_fs: number', '[].containers[].size_rw: number', '[].containers[].state: str', '[].containers[].status:
        str', '[].error: null', '[].node: str']
  docker images --node box -o json:
    code: 0
    keys: [': list', '[].error: null', '[].images: list', '[].images[].created: number', '[].images[].digests: list', '[].images[].id:
        str', '[].images[].size: number', '[].images[].tags: list', '[].images[].tags[]: str', '[].node: str']
  docker history --node box -o json shop:1:
    code: 0
    keys: [': list', '[].error: null', '[].layers: list', '[].layers[].comment: str', '[].layers[].created: number', '[].layers[].created_by:
        str', '[].layers[].id: str', '[].layers[].size: number', '[].layers[].tags: list', '[].node: str']
  docker inspect --node box -o json shop:
    code: 0
    keys: [': list', '[].error: null', '[].node: str', '[].objects: list', '[].objects[].Id: str']
  docker logs --node box -o json shop:
    code: 0
    keys: ['.line: str', '.node: str', '.stream: str']
  docker stats --node box --no-stream -o json:
    code: 0
    keys: [': list', '[].error: null', '[].node: str', '[].stats: list', '[].stats[].block_in: number', '[].stats[].block_out: number',
      '[].stats[].cpu: number', '[].stats[].id: str', '[].stats[].memory: number', '[].stats[].memory_limit: number', '[].stats[].name:
        str', '[].stats[].network_in: number', '[].stats[].network_out: number', '[].stats[].pids: number']
  docker events --node box -o json:
    code: 0
    keys: ['.event.Action: str', '.event.Actor.Attributes.name: str', '.event.Actor.ID: str', '.event.Type: str', '.event.time: number',
      '.node: str']
  docker run --node box -d -o json shop:
    code: 0
    keys: [': list', '[].error: null', '[].node: str', '[].result: str']
  docker run --node box shop: {code: 7}
  docker run --node bad-box shop x: {code: 127}
  docker run --node box --memory 3x shop: {code: 125}
  docker exec --node box shop ls: {code: 3}
  docker start --node box -o json shop:
    code: 0
    keys: [': list', '[].container: str', '[].error: null', '[].node: str']
  docker stop --node box -o json shop:
    code: 0
    keys: [': list', '[].container: str', '[].error: null', '[].node: str']
  docker restart --node box -o json shop:
    code: 0
    keys: [': list', '[].container: str', '[].error: null', '[].node: str']
  docker rm --node box -o json shop:
    code: 1
    keys: [': list', '[].container: str', '[].error.code: str', '[].error.message: str', '[].error.next_step: str', '[].node: str']
  docker rm --node box shop: {code: 1}
  docker commit --node box -o json shop shop:2:
    code: 0
    keys: [': list', '[].error: null', '[].node: str', '[].result: str']
  docker tag --node box -o json shop:1 shop:2:
    code: 0
    keys: [': list', '[].error: null', '[].node: str', '[].result: str']
  docker pull --node box -o json shop:
    code: 0
    keys: [': list', '[].error: null', '[].node: str', '[].result: str']
  docker build --node box -o json .:
    code: 0
    keys: [': list', '[].error: null', '[].node: str', '[].result: str']
  docker ps: {code: 1}
  cluster delete lab --yes lab --destroy-data: {code: 0}
  version -o json:
    code: 0
    keys: ['.client: str', '.controller: str']
  version --client -o json:
    code: 0
    keys: ['.client: str', '.controller: null']
  token create --count 3 --approve -o json:
    code: 0
    keys: ['.command: str', '.expires: str', '.id: str', '.image: str', '.short_command: str', '.token: str']
  node waiting -o json:
    code: 0
    keys: [': list']
  node accept none -o json:
    code: 1
    keys: []
  user invite bob --role viewer -o json:
    code: 0
    keys: ['.expire_time: str', '.invitation: str', '.notes: list', '.person.clusters: list', '.person.creators: list', '.person.expire_time:
        str', '.person.expires_soon: bool', '.person.inviter: str', '.person.is_credential: bool', '.person.last_seen_time: null', '.person.name:
        str', '.person.revoke_time: null', '.person.role: str', '.person.state: str']
  user ls -o json:
    code: 0
    keys: [': list', '[].clusters: list', '[].creators: list', '[].expire_time: str', '[].expires_soon: bool', '[].inviter: str', '[].is_credential:
        bool', '[].last_seen_time: null', '[].last_seen_time: str', '[].name: str', '[].revoke_time: null', '[].role: str', '[].state:
        str']
  user revoke bob -o json:
    code: 0
    keys: ['.credential_ttl_seconds: number', '.ended_calls: number', '.notes: list', '.person.clusters: list', '.person.creators: list',
      '.person.expire_time: null', '.person.expires_soon: bool', '.person.inviter: str', '.person.is_credential: bool', '.person.last_seen_time:
        null', '.person.name: str', '.person.revoke_time: str', '.person.role: str', '.person.state: str', '.revoked_credentials: list',
      '.revoked_tokens: list', '.valid_kubeconfigs: list']
  web ls -o json:
    code: 0
    keys: [': list']
  audit ls -o json:
    code: 0
    keys: ['.address: str', '.hash: str', '.method: str', '.number: number', '.outcome: str', '.previous: str', '.principal: str', '.request:
        str', '.role: str', '.subject: str', '.time: str']
  audit verify -o json:
    code: 0
    keys: ['.breaks: list', '.expired_lines: number', '.hash: str', '.lines: number']
  docker create --node box -o json shop:
    code: 0
    keys: [': list', '[].error: null', '[].node: str', '[].result: str']
  docker container ls --node box -o json:
    code: 0
    keys: [': list', '[].containers: list', '[].containers[].addresses: list', '[].containers[].command: str', '[].containers[].created:
        number', '[].containers[].fairlead: str', '[].containers[].id: str', '[].containers[].image: str', '[].containers[].image_id:
        str', '[].containers[].local_volumes: number', '[].containers[].mounts: list', '[].containers[].names: list', '[].containers[].names[]:
        str', '[].containers[].networks: list', '[].containers[].platform: str', '[].containers[].ports: list', '[].containers[].ports[].ip:
        str', '[].containers[].ports[].private_port: number', '[].containers[].ports[].protocol: str', '[].containers[].ports[].public_port:
        number', '[].containers[].size_root_fs: number', '[].containers[].size_rw: number', '[].containers[].state: str', '[].containers[].status:
        str', '[].error: null', '[].node: str']
  docker image ls --node box -o json:
    code: 0
    keys: [': list', '[].error: null', '[].images: list', '[].images[].created: number', '[].images[].digests: list', '[].images[].id:
        str', '[].images[].size: number', '[].images[].tags: list', '[].images[].tags[]: str', '[].node: str']
  docker container inspect --node box -o json shop:
    code: 0
    keys: [': list', '[].error: null', '[].node: str', '[].objects: list', '[].objects[].Id: str']
  node forget none --yes none -o json:
    code: 1
    keys: []
  agents status -o json:
    code: 0
    keys: [': null']
  agents upgrade --dry-run -o json:
    code: 1
    keys: []
  agents cancel -o json:
    code: 1
    keys: []
  backup show -o json:
    code: 0
    keys: ['.concerns: list', '.coverage: list', '.coverage[].backup_time: null', '.coverage[].cluster: str', '.coverage[].gaps: list',
      '.coverage[].gaps[].code: str', '.coverage[].gaps[].next_step: str', '.coverage[].gaps[].problem: str', '.coverage[].kind: str',
      '.coverage[].locations: list', '.coverage[].off_site.backed_up_items: number', '.coverage[].off_site.backup_time: null', '.coverage[].off_site.has_setting:
        bool', '.coverage[].off_site.kind: str', '.coverage[].off_site.state: str', '.coverage[].off_site.total_items: number', '.coverage[].off_site:
        null', '.coverage[].verified: null', '.coverage[].verified_backup_time: null', '.failure: str', '.failure_time: null', '.is_comparing:
        bool', '.latest_backup.create_time: null', '.latest_backup.has_images: bool', '.latest_backup.url: str', '.newer_file: str',
      '.node_backups: list', '.s3.access_key_id: str', '.s3.addressing_style: str', '.s3.endpoint: str', '.s3.has_private_ca: bool',
      '.s3.has_session_token: bool', '.s3.include_images: bool', '.s3.region: str', '.s3.url: str', '.s3.use_proxy: bool']
  backup create -o json:
    code: 1
    keys: []
  backup unset-s3 -o json:
    code: 0
    keys: ['.deleted: bool']
  fleet endpoints -o json:
    code: 0
    keys: ['.endpoints: list', '.endpoints[].address: str', '.endpoints[].connected_nodes: number', '.endpoints[].enrollment_address:
        str', '.endpoints[].source: str', '.nodes: list', '.nodes[].connected_address: str', '.nodes[].next_step: str', '.nodes[].node:
        str', '.nodes[].state: str', '.notes: list']
  fleet rotate-ca --status -o json:
    code: 0
    keys: ['.dependents: list', '.expire_time: str', '.id: str', '.rotation.create_time: null', '.rotation.creator: str', '.rotation.dependent_count:
        number', '.rotation.dropped_ca_id: str', '.rotation.kept_ca_id: str', '.rotation.paused: bool', '.rotation.phase: str', '.rotation.phase_time:
        null', '.rotation.undo: bool']
  fleet rotate-ca --dry-run -o json:
    code: 0
    keys: ['.dependents: list', '.dependents[].dependency: str', '.dependents[].name: str', '.dependents[].next_step: str', '.expire_time:
        str', '.id: str', '.rotation.create_time: null', '.rotation.creator: str', '.rotation.dependent_count: number', '.rotation.dropped_ca_id:
        str', '.rotation.kept_ca_id: str', '.rotation.paused: bool', '.rotation.phase: str', '.rotation.phase_time: null', '.rotation.undo:
        bool']
  fleet rejoin none -o json:
    code: 1
    keys: []
  node label lab-1 rack=a -o json:
    code: 0
    keys: ['.changed: bool', '.consequences: list', '.findings: list', '.impact.pods: list', '.impact.snapshots: list', '.impact.unknown:
        list', '.impact.volumes: list', '.impact.warnings: list', '.node.address: str', '.node.agent_version: str', '.node.architecture:
        str', '.node.boot_id: str', '.node.certificate_expire_time: null', '.node.cluster: str', '.node.concerns: list', '.node.cordoned:
        bool', '.node.cpus: number', '.node.create_time: str', '.node.docker_version: str', '.node.external_addresses: list', '.node.health:
        str', '.node.id: str', '.node.kernel: str', '.node.labels.disk: str', '.node.labels.rack: str', '.node.largest_volumes: list',
      '.node.last_seen_time: str', '.node.leaving: bool', '.node.lost: bool', '.node.memory_bytes: number', '.node.name: str', '.node.orphans:
        list', '.node.os: str', '.node.pool: str', '.node.reboot_required: bool', '.node.role: str', '.node.state: str', '.node.usage.cpu:
        number', '.node.usage.disks: list', '.node.usage.memory_bytes: number', '.node.usage.time: null', '.node.wanted_cluster: str',
      '.operations: list', '.pin: str']
  registry set registry.example.com --username robot --password-file password -o json:
    code: 0
    keys: ['.ca_certificates: list', '.has_password: bool', '.mirrors: list', '.name: str', '.pods: bool', '.update_time: str', '.username:
        str']
  proxy set http://proxy.example.com:3128 --no-proxy example.internal -o json:
    code: 0
    keys: ['.effective_no_proxy: list', '.effective_no_proxy[]: str', '.has_password: bool', '.no_proxy: list', '.no_proxy[]: str',
      '.update_time: str', '.url: str', '.username: str']
  proxy show -o json:
    code: 0
    keys: ['.effective_no_proxy: list', '.effective_no_proxy[]: str', '.has_password: bool', '.no_proxy: list', '.no_proxy[]: str',
      '.update_time: str', '.url: str', '.username: str']
  proxy unset -o json:
    code: 0
    keys: ['.deleted: bool']
  sso show -o json:
    code: 0
    keys: ['.settings.ca_certificates: str', '.settings.client_id: str', '.settings.groups_claim: str', '.settings.has_client_secret:
        bool', '.settings.issuer: str', '.settings.login_address: str', '.settings.mappings: list', '.settings.redirect_uris: list',
      '.settings.scopes: list', '.settings.session_seconds: number', '.settings.username_claim: str']
  sso unset -o json:
    code: 0
    keys: ['.deleted: bool', '.logged_out_users: number', '.notes: list']
  sso allow none -o json:
    code: 1
    keys: []
  node pending -o json:
    code: 0
    keys: [': list']
  node approve none -o json:
    code: 1
    keys: []
  node reject none -o json:
    code: 1
    keys: []
  images prune --dry-run -o json:
    code: 0
    keys: ['.freed_bytes: number', '.images: list', '.warnings: list']
  images prune -y -o json:
    code: 0
    keys: ['.freed_bytes: number', '.images: list', '.warnings: list']
  notify ls -o json:
    code: 0
    keys: ['.destinations: list', '.patch_check_enabled: bool', '.silences: list', '.supports_tenants: bool']
  notify add json://hook.invalid/path --skip-test -o json:
    code: 0
    keys: ['.failure: str', '.failure_time: null', '.heartbeat: bool', '.name: str', '.service: str', '.tenant: str']
  notify silence 2h -o json:
    code: 0
    keys: ['.cluster: str', '.code: str', '.creator: str', '.expire_time: str', '.id: str', '.node: str']
  notify ls --output json:
    code: 0
    keys: ['.destinations: list', '.destinations[].failure: str', '.destinations[].failure_time: null', '.destinations[].heartbeat:
        bool', '.destinations[].name: str', '.destinations[].service: str', '.destinations[].tenant: str', '.patch_check_enabled: bool',
      '.silences: list', '.silences[].cluster: str', '.silences[].code: str', '.silences[].creator: str', '.silences[].expire_time:
        str', '.silences[].id: str', '.silences[].node: str', '.supports_tenants: bool']
  notify rm json -o json:
    code: 0
    keys: ['.name: str']
  notify rm none -o json:
    code: 1
    keys: []
  notify unsilence none -o json:
    code: 1
    keys: []
  user create ci --role planner --out ci.json -o json:
    code: 0
    keys: ['.expire_time: str', '.file: str', '.notes: list', '.notes[]: str', '.person.clusters: list', '.person.creators: list', '.person.creators[]:
        str', '.person.expire_time: str', '.person.expires_soon: bool', '.person.inviter: str', '.person.is_credential: bool', '.person.last_seen_time:
        null', '.person.name: str', '.person.revoke_time: null', '.person.role: str', '.person.state: str']
  user ls --output json:
    code: 0
    keys: [': list', '[].clusters: list', '[].creators: list', '[].creators[]: str', '[].expire_time: null', '[].expire_time: str',
      '[].expires_soon: bool', '[].inviter: str', '[].is_credential: bool', '[].last_seen_time: null', '[].last_seen_time: str', '[].name:
        str', '[].revoke_time: null', '[].revoke_time: str', '[].role: str', '[].state: str']
  user revoke ci -o json:
    code: 0
    keys: ['.credential_ttl_seconds: number', '.ended_calls: number', '.notes: list', '.person.clusters: list', '.person.creators: list',
      '.person.expire_time: null', '.person.expires_soon: bool', '.person.inviter: str', '.person.is_credential: bool', '.person.last_seen_time:
        null', '.person.name: str', '.person.revoke_time: str', '.person.role: str', '.person.state: str', '.revoked_credentials: list',
      '.revoked_tokens: list', '.valid_kubeconfigs: list']
  backup status -o json:
    code: 0
    keys: ['.concerns: list', '.coverage: list', '.coverage[].backup_time: null', '.coverage[].cluster: str', '.coverage[].gaps: list',
      '.coverage[].gaps[].code: str', '.coverage[].gaps[].next_step: str', '.coverage[].gaps[].problem: str', '.coverage[].kind: str',
      '.coverage[].locations: list', '.coverage[].off_site.backed_up_items: number', '.coverage[].off_site.backup_time: null', '.coverage[].off_site.has_setting:
        bool', '.coverage[].off_site.kind: str', '.coverage[].off_site.state: str', '.coverage[].off_site.total_items: number', '.coverage[].off_site:
        null', '.coverage[].verified: null', '.coverage[].verified_backup_time: null', '.failure: str', '.failure_time: null', '.is_comparing:
        bool', '.latest_backup.create_time: null', '.latest_backup.has_images: bool', '.latest_backup.url: str', '.newer_file: str',
      '.node_backups: list', '.s3.access_key_id: str', '.s3.addressing_style: str', '.s3.endpoint: str', '.s3.has_private_ca: bool',
      '.s3.has_session_token: bool', '.s3.include_images: bool', '.s3.region: str', '.s3.url: str', '.s3.use_proxy: bool']
  backup ls -o json:
    code: 0
    keys: ['.concerns: list', '.coverage: list', '.coverage[].backup_time: null', '.coverage[].cluster: str', '.coverage[].gaps: list',
      '.coverage[].gaps[].code: str', '.coverage[].gaps[].next_step: str', '.coverage[].gaps[].problem: str', '.coverage[].kind: str',
      '.coverage[].locations: list', '.coverage[].off_site.backed_up_items: number', '.coverage[].off_site.backup_time: null', '.coverage[].off_site.has_setting:
        bool', '.coverage[].off_site.kind: str', '.coverage[].off_site.state: str', '.coverage[].off_site.total_items: number', '.coverage[].off_site:
        null', '.coverage[].verified: null', '.coverage[].verified_backup_time: null', '.failure: str', '.failure_time: null', '.is_comparing:
        bool', '.latest_backup.create_time: null', '.latest_backup.has_images: bool', '.latest_backup.url: str', '.newer_file: str',
      '.node_backups: list', '.s3.access_key_id: str', '.s3.addressing_style: str', '.s3.endpoint: str', '.s3.has_private_ca: bool',
      '.s3.has_session_token: bool', '.s3.include_images: bool', '.s3.region: str', '.s3.url: str', '.s3.use_proxy: bool']
  node token ls -o json:
    code: 0
    keys: [': list', '[].approve: bool', '[].cluster: str', '[].count: number', '[].create_time: str', '[].creator: str', '[].expire_time:
        str', '[].joined: number', '[].label_rules: list', '[].labels.disk: str', '[].name: str', '[].node: str', '[].pool: str', '[].use_time:
        null']
control_plane:
  snapshot create lab -o json:
    code: 0
    keys: ['.cluster: str', '.copies: list', '.copies[].location: str', '.copies[].node: str', '.create_time: str', '.etcd_version:
        str', '.hash: number', '.keys: number', '.kind: str', '.kubernetes_version: str', '.name: str', '.node: str', '.path: str',
      '.revision: number', '.secret_key_ids: list', '.secret_key_ids[]: str', '.sha256: str', '.size_bytes: number', '.spec_revision:
        number', '.verification.failure: str', '.verification.objects: number', '.verification.time: null']
  snapshot ls lab -o json:
    code: 0
    keys: ['.snapshots: list', '.snapshots[].cluster: str', '.snapshots[].copies: list', '.snapshots[].copies[].location: str', '.snapshots[].copies[].node:
        str', '.snapshots[].create_time: str', '.snapshots[].etcd_version: str', '.snapshots[].hash: number', '.snapshots[].keys: number',
      '.snapshots[].kind: str', '.snapshots[].kubernetes_version: str', '.snapshots[].name: str', '.snapshots[].node: str', '.snapshots[].path:
        str', '.snapshots[].revision: number', '.snapshots[].secret_key_ids: list', '.snapshots[].secret_key_ids[]: str', '.snapshots[].sha256:
        str', '.snapshots[].size_bytes: number', '.snapshots[].spec_revision: number', '.snapshots[].verification.failure: str', '.snapshots[].verification.objects:
        number', '.snapshots[].verification.time: null', '.unreachable_nodes: list']
  snapshot ls none: {code: 1}
  why -o json:
    code: 0
    keys: [': list', '[].cluster: str', '[].code: str', '[].cure: str', '[].facts: list', '[].facts[].component: str', '[].facts[].event_id:
        number', '[].facts[].lasting: bool', '[].facts[].message: str', '[].facts[].nodes: list', '[].facts[].nodes[]: str', '[].facts[].time:
        null', '[].remark: str', '[].well: bool']
  why lab -o json:
    code: 0
    keys: [': list', '[].cluster: str', '[].code: str', '[].cure: str', '[].facts: list', '[].facts[].component: str', '[].facts[].event_id:
        number', '[].facts[].lasting: bool', '[].facts[].message: str', '[].facts[].nodes: list', '[].facts[].nodes[]: str', '[].facts[].time:
        null', '[].remark: str', '[].well: bool']
  status -o json:
    code: 0
    keys: ['.clusters: list', '.clusters[].addons: list', '.clusters[].addons[].message: str', '.clusters[].addons[].name: str', '.clusters[].addons[].state:
        str', '.clusters[].applications.error: str', '.clusters[].applications.failed_cron_jobs: list', '.clusters[].applications.failing_sites:
        number', '.clusters[].applications.outdated_report_time: null', '.clusters[].applications.sites: list', '.clusters[].applications.total_sites:
        number', '.clusters[].applications.total_unready_workloads: number', '.clusters[].applications.total_workloads: number', '.clusters[].applications.unready_workloads:
        list', '.clusters[].backups.concerns: list', '.clusters[].backups.copies.controller: number', '.clusters[].backups.copies.node:
        number', '.clusters[].backups.copies.replica: number', '.clusters[].backups.copies.s3: number', '.clusters[].backups.failing_steps:
        list', '.clusters[].backups.interval_seconds: number', '.clusters[].backups.last_snapshot: str', '.clusters[].backups.last_verified_snapshot_time:
        null', '.clusters[].backups.next_snapshot_time: str', '.clusters[].backups.snapshots: number', '.clusters[].backups.verification_failed:
        bool', '.clusters[].component_counts.healthy: number', '.clusters[].component_counts.total: number', '.clusters[].component_counts.unknown:
        number', '.clusters[].components: list', '.clusters[].components[].component: str', '.clusters[].components[].hash: str', '.clusters[].components[].image:
        str', '.clusters[].components[].message: str', '.clusters[].components[].node: str', '.clusters[].components[].restarts: number',
      '.clusters[].components[].since: null', '.clusters[].components[].state: str', '.clusters[].concerns: list', '.clusters[].create_time:
        str', '.clusters[].endpoint: str', '.clusters[].images.api-proxy: str', '.clusters[].images.busybox: str', '.clusters[].images.coredns:
        str', '.clusters[].images.cri-dockerd: str', '.clusters[].images.etcd: str', '.clusters[].images.flannel: str', '.clusters[].images.kube-apiserver:
        str', '.clusters[].images.kube-controller-manager: str', '.clusters[].images.kube-proxy: str', '.clusters[].images.kube-scheduler:
        str', '.clusters[].images.kubelet: str', '.clusters[].images.local-path-provisioner: str', '.clusters[].images.metrics-server:
        str', '.clusters[].images.network-policies: str', '.clusters[].images.pause: str', '.clusters[].images.restic: str', '.clusters[].inherited_settings:
        list', '.clusters[].kubernetes_version: str', '.clusters[].last_snapshot_time: str', '.clusters[].name: str', '.clusters[].nodes:
        list', '.clusters[].nodes[]: str', '.clusters[].off_site_backups: list', '.clusters[].off_site_backups[].backed_up_items: number',
      '.clusters[].off_site_backups[].backup_time: null', '.clusters[].off_site_backups[].has_setting: bool', '.clusters[].off_site_backups[].kind:
        str', '.clusters[].off_site_backups[].state: str', '.clusters[].off_site_backups[].total_items: number', '.clusters[].paused:
        bool', '.clusters[].phased_operation.cluster: str', '.clusters[].phased_operation.create_time: null', '.clusters[].phased_operation.end_time:
        null', '.clusters[].phased_operation.error: str', '.clusters[].phased_operation.kind: str', '.clusters[].phased_operation.name:
        str', '.clusters[].phased_operation.node: str', '.clusters[].phased_operation.phases: list', '.clusters[].phased_operation.principal:
        str', '.clusters[].phased_operation.restore.awaits_confirmation: bool', '.clusters[].phased_operation.restore.findings: list',
      '.clusters[].phased_operation.restore.lost_nodes: list', '.clusters[].phased_operation.restore.members: list', '.clusters[].phased_operation.restore.snapshot:
        str', '.clusters[].phased_operation.restore.undo_snapshot: str', '.clusters[].phased_operation.revision: number', '.clusters[].phased_operation.rolling.awaits_approval:
        bool', '.clusters[].phased_operation.rolling.can_undo: bool', '.clusters[].phased_operation.rolling.error: str', '.clusters[].phased_operation.rolling.from_version:
        str', '.clusters[].phased_operation.rolling.has_pending_changes: bool', '.clusters[].phased_operation.rolling.keys: list', '.clusters[].phased_operation.rolling.kind:
        str', '.clusters[].phased_operation.rolling.next_step: str', '.clusters[].phased_operation.rolling.on_hold: bool', '.clusters[].phased_operation.rolling.paused:
        bool', '.clusters[].phased_operation.rolling.snapshot: str', '.clusters[].phased_operation.rolling.to_version: str', '.clusters[].phased_operation.rolling.undoing:
        bool', '.clusters[].phased_operation.rolling.wave: list', '.clusters[].phased_operation.rolling.wave_deadline.expire_time: null',
      '.clusters[].phased_operation.rolling.wave_deadline.extension_seconds: number', '.clusters[].phased_operation.rolling.wave_deadline.node:
        str', '.clusters[].phased_operation.rolling.wave_deadline.stage: str', '.clusters[].phased_operation.state: str', '.clusters[].phased_operation.steps:
        list', '.clusters[].phased_operation.successor: str', '.clusters[].phased_operation.undo.operation: str', '.clusters[].phased_operation.undo.refusal:
        str', '.clusters[].phased_operation.undo.revision: number', '.clusters[].releases: list', '.clusters[].revision: number', '.clusters[].security.anonymous_restricted:
        bool', '.clusters[].security.audit_log: bool', '.clusters[].security.max_token_hours: number', '.clusters[].security.modern_ciphers:
        bool', '.clusters[].security.node_firewall: bool', '.clusters[].security.non_root_etcd: bool', '.clusters[].security.oidc_issuer_url:
        str', '.clusters[].security.pod_security_enforce: str', '.clusters[].security.pod_security_warn: str', '.clusters[].security.profile:
        str', '.clusters[].security.secrets_encryption: bool', '.clusters[].spec_yaml: str', '.clusters[].state: str', '.clusters[].update_time:
        str', '.clusters[].versions.coredns: str', '.clusters[].versions.etcd: str', '.clusters[].versions.flannel: str', '.clusters[].versions.local-path-provisioner:
        str', '.clusters[].versions.metrics-server: str', '.clusters[].versions.restic: str', '.clusters[].volume_copies.copied_volumes:
        number', '.clusters[].volume_copies.total_volumes: number', '.clusters[].volume_copies.volumes: list', '.concerns: list', '.concerns[].cause:
        str', '.concerns[].cluster: str', '.concerns[].code: str', '.concerns[].cure: str', '.concerns[].nodes: list', '.concerns[].nodes[]:
        str', '.concerns[].reason: str', '.concerns[].severity: str', '.concerns[].since: null', '.concerns[].subject: str', '.nodes:
        list', '.nodes[].address: str', '.nodes[].agent_version: str', '.nodes[].architecture: str', '.nodes[].boot_id: str', '.nodes[].certificate_expire_time:
        null', '.nodes[].cluster: str', '.nodes[].concerns: list', '.nodes[].cordoned: bool', '.nodes[].cpus: number', '.nodes[].create_time:
        str', '.nodes[].docker_version: str', '.nodes[].external_addresses: list', '.nodes[].health: str', '.nodes[].id: str', '.nodes[].kernel:
        str', '.nodes[].largest_volumes: list', '.nodes[].last_seen_time: str', '.nodes[].leaving: bool', '.nodes[].lost: bool', '.nodes[].memory_bytes:
        number', '.nodes[].name: str', '.nodes[].orphans: list', '.nodes[].os: str', '.nodes[].pool: str', '.nodes[].reboot_required:
        bool', '.nodes[].role: str', '.nodes[].state: str', '.nodes[].usage.cpu: number', '.nodes[].usage.disks: list', '.nodes[].usage.memory_bytes:
        number', '.nodes[].usage.time: null', '.nodes[].wanted_cluster: str', '.warnings: list', '.warnings[].cause: str', '.warnings[].cluster:
        str', '.warnings[].code: str', '.warnings[].cure: str', '.warnings[].nodes: list', '.warnings[].nodes[]: str', '.warnings[].reason:
        str', '.warnings[].severity: str', '.warnings[].since: null', '.warnings[].subject: str']
  cluster show lab -o json:
    code: 0
    keys: ['.addons: list', '.addons[].message: str', '.addons[].name: str', '.addons[].state: str', '.applications.error: str', '.applications.failed_cron_jobs:
        list', '.applications.failing_sites: number', '.applications.outdated_report_time: null', '.applications.sites: list', '.applications.total_sites:
        number', '.applications.total_unready_workloads: number', '.applications.total_workloads: number', '.applications.unready_workloads:
        list', '.backups.concerns: list', '.backups.copies.controller: number', '.backups.copies.node: number', '.backups.copies.replica:
        number', '.backups.copies.s3: number', '.backups.failing_steps: list', '.backups.interval_seconds: number', '.backups.last_snapshot:
        str', '.backups.last_verified_snapshot_time: null', '.backups.next_snapshot_time: str', '.backups.snapshots: number', '.backups.verification_failed:
        bool', '.component_counts.healthy: number', '.component_counts.total: number', '.component_counts.unknown: number', '.components:
        list', '.components[].component: str', '.components[].hash: str', '.components[].image: str', '.components[].message: str',
      '.components[].node: str', '.components[].restarts: number', '.components[].since: null', '.components[].state: str', '.concerns:
        list', '.create_time: str', '.endpoint: str', '.images.api-proxy: str', '.images.busybox: str', '.images.coredns: str', '.images.cri-dockerd:
        str', '.images.etcd: str', '.images.flannel: str', '.images.kube-apiserver: str', '.images.kube-controller-manager: str', '.images.kube-proxy:
        str', '.images.kube-scheduler: str', '.images.kubelet: str', '.images.local-path-provisioner: str', '.images.metrics-server:
        str', '.images.network-policies: str', '.images.pause: str', '.images.restic: str', '.inherited_settings: list', '.kubernetes_version:
        str', '.last_snapshot_time: str', '.name: str', '.nodes: list', '.nodes[]: str', '.off_site_backups: list', '.off_site_backups[].backed_up_items:
        number', '.off_site_backups[].backup_time: null', '.off_site_backups[].has_setting: bool', '.off_site_backups[].kind: str',
      '.off_site_backups[].state: str', '.off_site_backups[].total_items: number', '.paused: bool', '.phased_operation.cluster: str',
      '.phased_operation.create_time: null', '.phased_operation.end_time: null', '.phased_operation.error: str', '.phased_operation.kind:
        str', '.phased_operation.name: str', '.phased_operation.node: str', '.phased_operation.phases: list', '.phased_operation.principal:
        str', '.phased_operation.restore.awaits_confirmation: bool', '.phased_operation.restore.findings: list', '.phased_operation.restore.lost_nodes:
        list', '.phased_operation.restore.members: list', '.phased_operation.restore.snapshot: str', '.phased_operation.restore.undo_snapshot:
        str', '.phased_operation.revision: number', '.phased_operation.rolling.awaits_approval: bool', '.phased_operation.rolling.can_undo:
        bool', '.phased_operation.rolling.error: str', '.phased_operation.rolling.from_version: str', '.phased_operation.rolling.has_pending_changes:
        bool', '.phased_operation.rolling.keys: list', '.phased_operation.rolling.kind: str', '.phased_operation.rolling.next_step:
        str', '.phased_operation.rolling.on_hold: bool', '.phased_operation.rolling.paused: bool', '.phased_operation.rolling.snapshot:
        str', '.phased_operation.rolling.to_version: str', '.phased_operation.rolling.undoing: bool', '.phased_operation.rolling.wave:
        list', '.phased_operation.rolling.wave_deadline.expire_time: null', '.phased_operation.rolling.wave_deadline.extension_seconds:
        number', '.phased_operation.rolling.wave_deadline.node: str', '.phased_operation.rolling.wave_deadline.stage: str', '.phased_operation.state:
        str', '.phased_operation.steps: list', '.phased_operation.successor: str', '.phased_operation.undo.operation: str', '.phased_operation.undo.refusal:
        str', '.phased_operation.undo.revision: number', '.releases: list', '.revision: number', '.security.anonymous_restricted: bool',
      '.security.audit_log: bool', '.security.max_token_hours: number', '.security.modern_ciphers: bool', '.security.node_firewall:
        bool', '.security.non_root_etcd: bool', '.security.oidc_issuer_url: str', '.security.pod_security_enforce: str', '.security.pod_security_warn:
        str', '.security.profile: str', '.security.secrets_encryption: bool', '.spec_yaml: str', '.state: str', '.update_time: str',
      '.versions.coredns: str', '.versions.etcd: str', '.versions.flannel: str', '.versions.local-path-provisioner: str', '.versions.metrics-server:
        str', '.versions.restic: str', '.volume_copies.copied_volumes: number', '.volume_copies.total_volumes: number', '.volume_copies.volumes:
        list']
  node show lab-1 -o json:
    code: 0
    keys: ['.address: str', '.agent_version: str', '.architecture: str', '.boot_id: str', '.certificate_expire_time: null', '.cluster:
        str', '.concerns: list', '.concerns[].cause: str', '.concerns[].cluster: str', '.concerns[].code: str', '.concerns[].cure: str',
      '.concerns[].nodes: list', '.concerns[].nodes[]: str', '.concerns[].reason: str', '.concerns[].severity: str', '.concerns[].since:
        null', '.concerns[].subject: str', '.cordoned: bool', '.cpus: number', '.create_time: str', '.docker_version: str', '.external_addresses:
        list', '.health: str', '.id: str', '.kernel: str', '.largest_volumes: list', '.last_seen_time: str', '.leaving: bool', '.lost:
        bool', '.memory_bytes: number', '.name: str', '.orphans: list', '.os: str', '.pool: str', '.reboot_required: bool', '.role:
        str', '.state: str', '.usage.cpu: number', '.usage.disks: list', '.usage.memory_bytes: number', '.usage.time: null', '.wanted_cluster:
        str']
  rollout pause lab: {code: 0}
  rollout resume lab: {code: 0}
  rollout pause none: {code: 1}
  node cordon none: {code: 1}
  node drain none: {code: 1}
  node remove lab-1 --yes lab-1: {code: 1}
  fleet confirm --yes: {code: 0}
  cluster schema: {code: 0}
  metrics show: {code: 0}
  certs ls lab -o json:
    code: 0
    keys: ['.certificates: list', '.certificates[].expire_time: null', '.certificates[].issuer: str', '.certificates[].issuer_id: str',
      '.certificates[].issuer_role: str', '.certificates[].name: str', '.certificates[].node: str', '.certificates[].path: str', '.certificates[].reachable:
        bool', '.certificates[].state: str', '.certificates[].subject: str', '.credentials: list', '.credentials[].expire_time: null',
      '.credentials[].expire_time: str', '.credentials[].kind: str', '.credentials[].name: str', '.credentials[].renewed_by: str', '.credentials[].state:
        str', '.credentials[].user: str', '.keys: list', '.keys[].expire_time: null', '.keys[].expire_time: str', '.keys[].id: str',
      '.keys[].name: str', '.keys[].role: str', '.keys[].subject: str']
  certs rotate lab --dry-run -o json:
    code: 1
    keys: []
  secrets rotate-key lab --dry-run -o json:
    code: 1
    keys: []
  kubeconfig lab --out lab.kubeconfig: {code: 0}
  kubeconfigs -o json:
    code: 0
    keys: [': list', '[].cluster: str', '[].create_time: str', '[].expire_time: str', '[].fingerprint: str', '[].groups: list', '[].groups[]:
        str', '[].issuer: str', '[].requester: str', '[].serial: str', '[].state: str', '[].subject: str', '[].user: str', '[].user_revoked:
        bool']
  rollout history lab -o json:
    code: 0
    keys: [': list', '[].changes: list', '[].create_time: str', '[].files: list', '[].kubernetes_version: str', '[].number: number',
      '[].previous_number: number', '[].principal: str', '[].result: str', '[].spec_yaml: str']
  rollout undo lab --dry-run -o json:
    code: 1
    keys: []
  node label lab-1 rack=a --dry-run -o json:
    code: 0
    keys: ['.changed: bool', '.consequences: list', '.findings: list', '.impact.pods: list', '.impact.snapshots: list', '.impact.unknown:
        list', '.impact.volumes: list', '.impact.warnings: list', '.node.address: str', '.node.agent_version: str', '.node.architecture:
        str', '.node.boot_id: str', '.node.certificate_expire_time: null', '.node.cluster: str', '.node.concerns: list', '.node.cordoned:
        bool', '.node.cpus: number', '.node.create_time: str', '.node.docker_version: str', '.node.external_addresses: list', '.node.health:
        str', '.node.id: str', '.node.kernel: str', '.node.labels.rack: str', '.node.largest_volumes: list', '.node.last_seen_time:
        str', '.node.leaving: bool', '.node.lost: bool', '.node.memory_bytes: number', '.node.name: str', '.node.orphans: list', '.node.os:
        str', '.node.pool: str', '.node.reboot_required: bool', '.node.role: str', '.node.state: str', '.node.usage.cpu: number', '.node.usage.disks:
        list', '.node.usage.memory_bytes: number', '.node.usage.time: null', '.node.wanted_cluster: str', '.operations: list', '.pin:
        str']
  node reboot lab-1 --dry-run -o json:
    code: 1
    keys: []
  cluster recover lab --dry-run -o json:
    code: 1
    keys: []
  snapshot restore none --dry-run -o json:
    code: 1
    keys: []
  snapshot verify none -o json:
    code: 1
    keys: []
  snapshot confirm lab -o json:
    code: 1
    keys: []
  snapshot undo lab --dry-run -o json:
    code: 1
    keys: []
  rollout status lab -o json:
    code: 0
    keys: ['.activities: list', '.operation.cluster: str', '.operation.create_time: str', '.operation.end_time: str', '.operation.error:
        str', '.operation.kind: str', '.operation.name: str', '.operation.node: str', '.operation.phases: list', '.operation.principal:
        str', '.operation.restore.awaits_confirmation: bool', '.operation.restore.findings: list', '.operation.restore.lost_nodes: list',
      '.operation.restore.members: list', '.operation.restore.snapshot: str', '.operation.restore.undo_snapshot: str', '.operation.revision:
        number', '.operation.rolling.awaits_approval: bool', '.operation.rolling.can_undo: bool', '.operation.rolling.error: str', '.operation.rolling.from_version:
        str', '.operation.rolling.has_pending_changes: bool', '.operation.rolling.keys: list', '.operation.rolling.kind: str', '.operation.rolling.next_step:
        str', '.operation.rolling.on_hold: bool', '.operation.rolling.paused: bool', '.operation.rolling.snapshot: str', '.operation.rolling.to_version:
        str', '.operation.rolling.undoing: bool', '.operation.rolling.wave: list', '.operation.rolling.wave_deadline.expire_time: null',
      '.operation.rolling.wave_deadline.extension_seconds: number', '.operation.rolling.wave_deadline.node: str', '.operation.rolling.wave_deadline.stage:
        str', '.operation.state: str', '.operation.steps: list', '.operation.steps[].component: str', '.operation.steps[].message: str',
      '.operation.steps[].node: str', '.operation.steps[].since: str', '.operation.steps[].state: str', '.operation.successor: str',
      '.operation.undo.operation: str', '.operation.undo.refusal: str', '.operation.undo.revision: number', '.unconfirmed_restore: null']
  rollout confirm lab --yes -o json:
    code: 1
    keys: []
  rollout cancel lab --yes -o json:
    code: 1
    keys: []
  cluster rebuild lab --control-plane lab-1 --dry-run -o json:
    code: 1
    keys: []
  cluster export none --out export -o json:
    code: 1
    keys: []
  backup status -o json:
    code: 0
    keys: ['.concerns: list', '.coverage: list', '.coverage[].backup_time: null', '.coverage[].backup_time: str', '.coverage[].cluster:
        str', '.coverage[].gaps: list', '.coverage[].gaps[].code: str', '.coverage[].gaps[].next_step: str', '.coverage[].gaps[].problem:
        str', '.coverage[].kind: str', '.coverage[].locations: list', '.coverage[].locations[]: str', '.coverage[].off_site.backed_up_items:
        number', '.coverage[].off_site.backup_time: null', '.coverage[].off_site.has_setting: bool', '.coverage[].off_site.kind: str',
      '.coverage[].off_site.state: str', '.coverage[].off_site.total_items: number', '.coverage[].off_site: null', '.coverage[].verified:
        bool', '.coverage[].verified: null', '.coverage[].verified_backup_time: null', '.failure: str', '.failure_time: null', '.is_comparing:
        bool', '.latest_backup.create_time: null', '.latest_backup.has_images: bool', '.latest_backup.url: str', '.newer_file: str',
      '.node_backups: list', '.s3.access_key_id: str', '.s3.addressing_style: str', '.s3.endpoint: str', '.s3.has_private_ca: bool',
      '.s3.has_session_token: bool', '.s3.include_images: bool', '.s3.region: str', '.s3.url: str', '.s3.use_proxy: bool', '.volume_copies.lab.copied_volumes:
        number', '.volume_copies.lab.total_volumes: number', '.volume_copies.lab.volumes: list']
  backup snapshot ls -o json:
    code: 0
    keys: ['.snapshots: list', '.snapshots[].cluster: str', '.snapshots[].copies: list', '.snapshots[].copies[].location: str', '.snapshots[].copies[].node:
        str', '.snapshots[].create_time: str', '.snapshots[].etcd_version: str', '.snapshots[].hash: number', '.snapshots[].keys: number',
      '.snapshots[].kind: str', '.snapshots[].kubernetes_version: str', '.snapshots[].name: str', '.snapshots[].node: str', '.snapshots[].path:
        str', '.snapshots[].revision: number', '.snapshots[].secret_key_ids: list', '.snapshots[].secret_key_ids[]: str', '.snapshots[].sha256:
        str', '.snapshots[].size_bytes: number', '.snapshots[].spec_revision: number', '.snapshots[].verification.failure: str', '.snapshots[].verification.objects:
        number', '.snapshots[].verification.time: null', '.unreachable_nodes: list']
  cluster hook-logs lab -o json:
    code: 0
    keys: ['.logs: list']
  tenant ls -o json:
    code: 0
    keys: [': list']
  dns show -o json:
    code: 0
    keys: ['.applied: bool', '.cluster: str', '.failure: str', '.failure_time: null', '.keeper: str', '.provider: str', '.records: list',
      '.servers: list', '.warnings: list']
  dns rm -o json:
    code: 0
    keys: ['.warnings: list']
volumes:
  volume ls -o json:
    code: 0
    keys: ['.cluster_listing_failed: bool', '.has_s3_storage: bool', '.next_page_token: str', '.released_volumes: list', '.unsupported_volumes:
        list', '.volumes: list', '.volumes[].backups: list', '.volumes[].backups[].create_time: str', '.volumes[].backups[].damaged:
        bool', '.volumes[].backups[].earlier_volume: bool', '.volumes[].backups[].frozen_seconds: number', '.volumes[].backups[].id:
        str', '.volumes[].backups[].is_copy: bool', '.volumes[].backups[].method: str', '.volumes[].backups[].node: str', '.volumes[].backups[].partner_claims:
        list', '.volumes[].backups[].repository: str', '.volumes[].backups[].seconds: number', '.volumes[].backups[].size_bytes: number',
      '.volumes[].backups[].verify_time: str', '.volumes[].backups[].volume: str', '.volumes[].capacity: str', '.volumes[].claim: str',
      '.volumes[].copies: list', '.volumes[].excluded: bool', '.volumes[].missing_claim: bool', '.volumes[].node: str', '.volumes[].not_backed_up.message:
        str', '.volumes[].not_backed_up.reason: str', '.volumes[].operations: list', '.volumes[].shared: bool', '.volumes[].size_bytes:
        number', '.volumes[].usage.claim: str', '.volumes[].usage.file_count: number', '.volumes[].usage.measure_time: null', '.volumes[].usage.node:
        str', '.volumes[].usage.partial: bool', '.volumes[].usage.path: str', '.volumes[].usage.requested_bytes: number', '.volumes[].usage.state:
        str', '.volumes[].usage.used_bytes: number', '.warnings: list']
  volume ls shop/data -o json:
    code: 0
    keys: ['.cluster_listing_failed: bool', '.has_s3_storage: bool', '.next_page_token: str', '.released_volumes: list', '.unsupported_volumes:
        list', '.volumes: list', '.volumes[].backups: list', '.volumes[].backups[].create_time: str', '.volumes[].backups[].damaged:
        bool', '.volumes[].backups[].earlier_volume: bool', '.volumes[].backups[].frozen_seconds: number', '.volumes[].backups[].id:
        str', '.volumes[].backups[].is_copy: bool', '.volumes[].backups[].method: str', '.volumes[].backups[].node: str', '.volumes[].backups[].partner_claims:
        list', '.volumes[].backups[].repository: str', '.volumes[].backups[].seconds: number', '.volumes[].backups[].size_bytes: number',
      '.volumes[].backups[].verify_time: str', '.volumes[].backups[].volume: str', '.volumes[].capacity: str', '.volumes[].claim: str',
      '.volumes[].copies: list', '.volumes[].excluded: bool', '.volumes[].missing_claim: bool', '.volumes[].node: str', '.volumes[].not_backed_up.message:
        str', '.volumes[].not_backed_up.reason: str', '.volumes[].operations: list', '.volumes[].shared: bool', '.volumes[].size_bytes:
        number', '.volumes[].usage.claim: str', '.volumes[].usage.file_count: number', '.volumes[].usage.measure_time: null', '.volumes[].usage.node:
        str', '.volumes[].usage.partial: bool', '.volumes[].usage.path: str', '.volumes[].usage.requested_bytes: number', '.volumes[].usage.state:
        str', '.volumes[].usage.used_bytes: number', '.warnings: list']
  volume password shop/data -o json:
    code: 0
    keys: ['.backup_id: str', '.password: str', '.repository: str']
  volume backup --all --dry-run -o json:
    code: 0
    keys: ['.cancels: bool', '.notes: list', '.operations: list', '.operations[].action: str', '.operations[].backup.create_time: null',
      '.operations[].backup.damaged: bool', '.operations[].backup.earlier_volume: bool', '.operations[].backup.frozen_seconds: number',
      '.operations[].backup.id: str', '.operations[].backup.is_copy: bool', '.operations[].backup.method: str', '.operations[].backup.node:
        str', '.operations[].backup.partner_claims: list', '.operations[].backup.repository: str', '.operations[].backup.seconds: number',
      '.operations[].backup.size_bytes: number', '.operations[].backup.verify_time: null', '.operations[].backup.volume: str', '.operations[].claim:
        str', '.operations[].create_time: str', '.operations[].error: str', '.operations[].id: str', '.operations[].keeps_previous:
        bool', '.operations[].lost_file_count: number', '.operations[].lost_files: list', '.operations[].node: str', '.operations[].phase:
        str', '.operations[].previous_node: str', '.operations[].previous_path: str', '.operations[].restarted_pods: list', '.operations[].running:
        bool', '.operations[].transferred_bytes: number', '.operations[].uses_copy: bool', '.operations[].waits_for: str', '.skipped:
        list', '.skipped[].claim: str', '.skipped[].excluded: bool', '.skipped[].message: str', '.token: str', '.warnings: list']
  volume backup shop/data -y -o json:
    code: 0
    keys: ['.cancels: bool', '.notes: list', '.operations: list', '.operations[].action: str', '.operations[].backup.create_time: null',
      '.operations[].backup.damaged: bool', '.operations[].backup.earlier_volume: bool', '.operations[].backup.frozen_seconds: number',
      '.operations[].backup.id: str', '.operations[].backup.is_copy: bool', '.operations[].backup.method: str', '.operations[].backup.node:
        str', '.operations[].backup.partner_claims: list', '.operations[].backup.repository: str', '.operations[].backup.seconds: number',
      '.operations[].backup.size_bytes: number', '.operations[].backup.verify_time: null', '.operations[].backup.volume: str', '.operations[].claim:
        str', '.operations[].create_time: str', '.operations[].error: str', '.operations[].id: str', '.operations[].keeps_previous:
        bool', '.operations[].lost_file_count: number', '.operations[].lost_files: list', '.operations[].node: str', '.operations[].phase:
        str', '.operations[].previous_node: str', '.operations[].previous_path: str', '.operations[].restarted_pods: list', '.operations[].running:
        bool', '.operations[].transferred_bytes: number', '.operations[].uses_copy: bool', '.operations[].waits_for: str', '.skipped:
        list', '.token: str', '.warnings: list']
  volume move shop/data --to lab-3 --dry-run -o json:
    code: 0
    keys: ['.cancels: bool', '.notes: list', '.operations: list', '.operations[].action: str', '.operations[].backup.create_time: null',
      '.operations[].backup.damaged: bool', '.operations[].backup.earlier_volume: bool', '.operations[].backup.frozen_seconds: number',
      '.operations[].backup.id: str', '.operations[].backup.is_copy: bool', '.operations[].backup.method: str', '.operations[].backup.node:
        str', '.operations[].backup.partner_claims: list', '.operations[].backup.repository: str', '.operations[].backup.seconds: number',
      '.operations[].backup.size_bytes: number', '.operations[].backup.verify_time: null', '.operations[].backup.volume: str', '.operations[].claim:
        str', '.operations[].create_time: str', '.operations[].error: str', '.operations[].id: str', '.operations[].keeps_previous:
        bool', '.operations[].lost_file_count: number', '.operations[].lost_files: list', '.operations[].node: str', '.operations[].phase:
        str', '.operations[].previous_node: str', '.operations[].previous_path: str', '.operations[].restarted_pods: list', '.operations[].restarted_pods[]:
        str', '.operations[].running: bool', '.operations[].transferred_bytes: number', '.operations[].uses_copy: bool', '.operations[].waits_for:
        str', '.skipped: list', '.token: str', '.warnings: list']
  volume restore --missing --dry-run -o json:
    code: 0
    keys: ['.cancels: bool', '.notes: list', '.operations: list', '.skipped: list', '.token: str', '.warnings: list']
  volume restore shop/data -y -o json:
    code: 0
    keys: ['.cancels: bool', '.notes: list', '.operations: list', '.operations[].action: str', '.operations[].backup.create_time: str',
      '.operations[].backup.damaged: bool', '.operations[].backup.earlier_volume: bool', '.operations[].backup.frozen_seconds: number',
      '.operations[].backup.id: str', '.operations[].backup.is_copy: bool', '.operations[].backup.method: str', '.operations[].backup.node:
        str', '.operations[].backup.partner_claims: list', '.operations[].backup.repository: str', '.operations[].backup.seconds: number',
      '.operations[].backup.size_bytes: number', '.operations[].backup.verify_time: str', '.operations[].backup.volume: str', '.operations[].claim:
        str', '.operations[].create_time: str', '.operations[].error: str', '.operations[].id: str', '.operations[].keeps_previous:
        bool', '.operations[].lost_file_count: number', '.operations[].lost_files: list', '.operations[].node: str', '.operations[].phase:
        str', '.operations[].previous_node: str', '.operations[].previous_path: str', '.operations[].restarted_pods: list', '.operations[].restarted_pods[]:
        str', '.operations[].running: bool', '.operations[].transferred_bytes: number', '.operations[].uses_copy: bool', '.operations[].waits_for:
        str', '.skipped: list', '.token: str', '.warnings: list']
  volume undo shop/data -y -o json:
    code: 0
    keys: ['.cancels: bool', '.notes: list', '.operations: list', '.operations[].action: str', '.operations[].backup.create_time: null',
      '.operations[].backup.damaged: bool', '.operations[].backup.earlier_volume: bool', '.operations[].backup.frozen_seconds: number',
      '.operations[].backup.id: str', '.operations[].backup.is_copy: bool', '.operations[].backup.method: str', '.operations[].backup.node:
        str', '.operations[].backup.partner_claims: list', '.operations[].backup.repository: str', '.operations[].backup.seconds: number',
      '.operations[].backup.size_bytes: number', '.operations[].backup.verify_time: null', '.operations[].backup.volume: str', '.operations[].claim:
        str', '.operations[].create_time: str', '.operations[].error: str', '.operations[].id: str', '.operations[].keeps_previous:
        bool', '.operations[].lost_file_count: number', '.operations[].lost_files: list', '.operations[].node: str', '.operations[].phase:
        str', '.operations[].previous_node: str', '.operations[].previous_path: str', '.operations[].restarted_pods: list', '.operations[].restarted_pods[]:
        str', '.operations[].running: bool', '.operations[].transferred_bytes: number', '.operations[].uses_copy: bool', '.operations[].waits_for:
        str', '.skipped: list', '.token: str', '.warnings: list']
  volume confirm shop/data -y -o json:
    code: 0
    keys: ['.cancels: bool', '.notes: list', '.operations: list', '.operations[].action: str', '.operations[].backup.create_time: null',
      '.operations[].backup.damaged: bool', '.operations[].backup.earlier_volume: bool', '.operations[].backup.frozen_seconds: number',
      '.operations[].backup.id: str', '.operations[].backup.is_copy: bool', '.operations[].backup.method: str', '.operations[].backup.node:
        str', '.operations[].backup.partner_claims: list', '.operations[].backup.repository: str', '.operations[].backup.seconds: number',
      '.operations[].backup.size_bytes: number', '.operations[].backup.verify_time: null', '.operations[].backup.volume: str', '.operations[].claim:
        str', '.operations[].create_time: str', '.operations[].error: str', '.operations[].id: str', '.operations[].keeps_previous:
        bool', '.operations[].lost_file_count: number', '.operations[].lost_files: list', '.operations[].node: str', '.operations[].phase:
        str', '.operations[].previous_node: str', '.operations[].previous_path: str', '.operations[].restarted_pods: list', '.operations[].running:
        bool', '.operations[].transferred_bytes: number', '.operations[].uses_copy: bool', '.operations[].waits_for: str', '.skipped:
        list', '.token: str', '.warnings: list']
  volume move shop/data --to lab-3 -y -o json:
    code: 0
    keys: ['.cancels: bool', '.notes: list', '.operations: list', '.operations[].action: str', '.operations[].backup.create_time: null',
      '.operations[].backup.damaged: bool', '.operations[].backup.earlier_volume: bool', '.operations[].backup.frozen_seconds: number',
      '.operations[].backup.id: str', '.operations[].backup.is_copy: bool', '.operations[].backup.method: str', '.operations[].backup.node:
        str', '.operations[].backup.partner_claims: list', '.operations[].backup.repository: str', '.operations[].backup.seconds: number',
      '.operations[].backup.size_bytes: number', '.operations[].backup.verify_time: null', '.operations[].backup.volume: str', '.operations[].claim:
        str', '.operations[].create_time: str', '.operations[].error: str', '.operations[].id: str', '.operations[].keeps_previous:
        bool', '.operations[].lost_file_count: number', '.operations[].lost_files: list', '.operations[].node: str', '.operations[].phase:
        str', '.operations[].previous_node: str', '.operations[].previous_path: str', '.operations[].restarted_pods: list', '.operations[].restarted_pods[]:
        str', '.operations[].running: bool', '.operations[].transferred_bytes: number', '.operations[].uses_copy: bool', '.operations[].waits_for:
        str', '.skipped: list', '.token: str', '.warnings: list']
  volume restore shop/none -y -o json:
    code: 1
    keys: []
  volume backup --all --copy --dry-run -o json:
    code: 0
    keys: ['.cancels: bool', '.notes: list', '.operations: list', '.skipped: list', '.skipped[].claim: str', '.skipped[].excluded: bool',
      '.skipped[].message: str', '.token: str', '.warnings: list']
tenants:
  tenant ls -o json:
    code: 0
    keys: [': list', '[].cluster: str', '[].cpu.quota: number', '[].cpu.requested: null', '[].cpu.used: null', '[].domains: list', '[].domains[]:
        str', '[].image_prefix: str', '[].images.quota: number', '[].images.requested: number', '[].images.used: number', '[].memory.quota:
        number', '[].memory.requested: null', '[].memory.used: null', '[].name: str', '[].namespace_quotas: list', '[].namespace_quotas[].cpu.quota:
        number', '[].namespace_quotas[].cpu.requested: null', '[].namespace_quotas[].cpu.used: null', '[].namespace_quotas[].memory.quota:
        number', '[].namespace_quotas[].memory.requested: null', '[].namespace_quotas[].memory.used: null', '[].namespace_quotas[].name:
        str', '[].namespace_quotas[].pods.quota: number', '[].namespace_quotas[].pods.requested: null', '[].namespace_quotas[].pods.used:
        null', '[].namespace_quotas[].storage.quota: number', '[].namespace_quotas[].storage.requested: null', '[].namespace_quotas[].storage.used:
        null', '[].namespaces: list', '[].namespaces[]: str', '[].pods.quota: number', '[].pods.requested: null', '[].pods.used: null',
      '[].storage.quota: number', '[].storage.requested: null', '[].storage.used: null', '[].volume_copy_bytes: number']
  tenant usage -o json:
    code: 0
    keys: [': list', '[].cluster: str', '[].cpu_requested_hours: null', '[].cpu_used_hours: null', '[].deleted: bool', '[].memory_requested_gib_hours:
        null', '[].memory_used_gib_hours: null', '[].month: str', '[].period_seconds: number', '[].requested_covered_seconds: number',
      '[].start_time: str', '[].storage_covered_seconds: number', '[].storage_requested_gib_hours: null', '[].storage_used_gib_hours:
        null', '[].tenant: str', '[].used_covered_seconds: number']
  user invite alice --tenant shop --role admin -o json:
    code: 0
    keys: ['.expire_time: str', '.invitation: str', '.notes: list', '.person.clusters: list', '.person.clusters[]: str', '.person.creators:
        list', '.person.expire_time: str', '.person.expires_soon: bool', '.person.inviter: str', '.person.is_credential: bool', '.person.last_seen_time:
        null', '.person.name: str', '.person.revoke_time: null', '.person.role: str', '.person.state: str']
  user create ci --tenant shop --role developer --out ci.json -o json:
    code: 0
    keys: ['.expire_time: str', '.file: str', '.notes: list', '.notes[]: str', '.person.clusters: list', '.person.clusters[]: str',
      '.person.creators: list', '.person.creators[]: str', '.person.expire_time: str', '.person.expires_soon: bool', '.person.inviter:
        str', '.person.is_credential: bool', '.person.last_seen_time: null', '.person.name: str', '.person.revoke_time: null', '.person.role:
        str', '.person.state: str']
  user ls -o json:
    code: 0
    keys: [': list', '[].clusters: list', '[].clusters[]: str', '[].creators: list', '[].creators[]: str', '[].expire_time: str', '[].expires_soon:
        bool', '[].inviter: str', '[].is_credential: bool', '[].last_seen_time: null', '[].last_seen_time: str', '[].name: str', '[].revoke_time:
        null', '[].role: str', '[].state: str']
  user revoke alice@shop.lab -o json:
    code: 0
    keys: ['.credential_ttl_seconds: number', '.ended_calls: number', '.notes: list', '.person.clusters: list', '.person.clusters[]:
        str', '.person.creators: list', '.person.expire_time: null', '.person.expires_soon: bool', '.person.inviter: str', '.person.is_credential:
        bool', '.person.last_seen_time: null', '.person.name: str', '.person.revoke_time: str', '.person.role: str', '.person.state:
        str', '.revoked_credentials: list', '.revoked_tokens: list', '.valid_kubeconfigs: list']
  notify add json://team.invalid/path --tenant shop --skip-test -o json:
    code: 0
    keys: ['.failure: str', '.failure_time: null', '.heartbeat: bool', '.name: str', '.service: str', '.tenant: str']
  notify ls -o json:
    code: 0
    keys: ['.destinations: list', '.destinations[].failure: str', '.destinations[].failure_time: null', '.destinations[].heartbeat:
        bool', '.destinations[].name: str', '.destinations[].service: str', '.destinations[].tenant: str', '.patch_check_enabled: bool',
      '.silences: list', '.supports_tenants: bool']
