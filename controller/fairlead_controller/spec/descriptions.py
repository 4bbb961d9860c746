"""The description of each spec key for editors and the spec reference, grouped by its class in `model`."""

from __future__ import annotations

from collections.abc import Mapping

from fairlead_controller.plan.desired.addons.registry import ADDONS

_CHART_FIELDS = {
    "name": "Helm release name, which most charts include in the names of their objects.",
    "namespace": "Namespace of the release. Fairlead creates it if necessary.",
    "chart": "Name of a chart in `repo`, an `oci://` URL, or the path of a local chart relative to the spec file.",
    "repo": "URL of the chart repository, without credentials.",
    "version": "Exact chart version, such as `1.2.3`. Required unless the chart is local.",
    "valuesFiles": "Paths of values files, relative to the spec file. Later files override earlier files.",
}

DESCRIPTIONS: Mapping[str, Mapping[str, str]] = {
    "ClusterSpec": {
        "apiVersion": "Version of the spec format. Must be `fairlead/v1`.",
        "kind": "Type of the resource. Must be `Cluster`.",
        "metadata": "Metadata that identifies the cluster.",
        "spec": "Desired state of the cluster. Only `kubernetes` is required.",
    },
    "Metadata": {
        "name": (
            "Name of the cluster: at most 63 lowercase letters, digits and hyphens. It must start and end with a "
            "letter or digit, and cannot be the name of a component, such as `etcd`."
        ),
    },
    "ClusterConfig": {
        "kubernetes": (
            "Kubernetes version, including the patch number, such as `v1.37.2`. Change the patch number and apply the "
            "spec to upgrade the cluster."
        ),
        "controlPlane": (
            "Selects the control plane nodes, which run etcd and the API server. List them in `nodes`, or set `count` "
            "and optionally `match`."
        ),
        "workers": (
            "Selects the worker nodes of the default pool. If omitted, the cluster has only the workers that `pools` "
            "selects."
        ),
        "runtime": (
            "The container runtime of pods. `containerd` supports every Kubernetes feature. With `docker`, pods are "
            "visible to Docker's commands. A change drains and converts the nodes in waves."
        ),
        "monitoring": "Settings for a Prometheus that runs in the cluster.",
        "pools": (
            "Node pools (node groups) by name. A pool selects workers by their fleet labels, and sets their "
            "Kubernetes labels, taints and kubelet settings. Control plane nodes are never in a pool."
        ),
        "endpoint": (
            "DNS name or external load balancer of the API server, as HOST:PORT, such as `api.example.com:6443`. "
            "The host is added to the API server's certificate as a subject alternative name (TLS SAN). If "
            "`controlPlane.address` is also set, kubeconfigs use this endpoint."
        ),
        "network": (
            "Pod and Service networking, and the node firewall. While the cluster has nodes, only `trustedNetworks` "
            "and `firewall` can change, and `pods` can grow."
        ),
        "dns": "Custom DNS zones and upstream DNS servers for CoreDNS, which runs on every node.",
        "proxy": (
            "HTTP proxy for the outbound requests of the ACME issuer and the API server, such as to OIDC providers and "
            "to webhooks outside the cluster. A change causes a rolling update of the API servers. For image pulls, "
            "use `fairlead images proxy set`."
        ),
        "backups": (
            "Scheduled etcd snapshots (backups). Enabled by default. Each snapshot is verified, and is copied to the "
            "controller and to the fleet's S3 storage, if any. Snapshots do not include the contents of volumes. "
            "See `volumeCopies` and `volumes` for those."
        ),
        "upgrades": "Settings for minor upgrades of Kubernetes. A patch upgrade does not drain nodes.",
        "reboots": (
            "Weekly maintenance window in which the servers that have `/run/reboot-required` are drained and rebooted "
            "in waves. Disabled by default. The window never updates Kubernetes."
        ),
        "security": (
            "Security hardening: encryption of Secrets, audit log, anonymous access, Pod Security and OIDC. New "
            "clusters have the secure defaults without this section. In an older cluster, add `security: {}` to "
            "enable them."
        ),
        "components": (
            "Extra flags and configuration overrides, by component name, such as `kube-apiserver`, `etcd` or "
            "`kubelet`. A change causes a rolling update of the component."
        ),
        "addons": (
            "Built-in add-ons. Set each to `true`, `false` or a map of its settings. Some are enabled by default, "
            "except in clusters that were created with the AlwaysPullImages admission plugin or by a Fairlead "
            "version without add-ons. In those clusters, enable each add-on here."
        ),
        "tenantOperators": (
            "Operators and monitoring systems that serve all tenants, by the namespace of their pods. Those pods can "
            "connect to the tenants' pods."
        ),
        "tenants": (
            "Tenants by name, for multi-tenancy. Each tenant gets a namespace of the same name, with a ResourceQuota, "
            "RBAC roles, a NetworkPolicy and the `baseline` Pod Security Standard. At most 500. The names `default`, "
            "`kube-*` and `fairlead-*` are reserved."
        ),
        "manifests": (
            "Kubernetes manifests and Helm charts. Fairlead applies them, reapplies them "
            "periodically, and deletes (prunes) the objects that you remove from them. Each entry is the path of a "
            "file or directory, a map with `path`, or a map with `name` and `chart`. At most 2,000 entries."
        ),
        "charts": (
            "Helm releases. Helm installs or upgrades each release whose chart or values have changed, in this order, "
            "and uninstalls the releases that you remove. At most 100 entries."
        ),
    },
    "ControlPlane": {
        "count": (
            "Number of control plane nodes: 1, 3 or 5. For high availability (HA), use 3 or 5. etcd keeps quorum if 1 "
            "of 3 or 2 of 5 nodes fail. Cannot be combined with `nodes`. If both are omitted, the cluster has 1 "
            "control plane node."
        ),
        "nodes": (
            "Names of the control plane nodes. List 1, 3 or 5. Cannot be combined with `count`, `match` or `spread`."
        ),
        "match": (
            "Label selector: the labels that a node must have to become a control plane node, such as `{disk: ssd}`. A "
            "node gets its labels from its join token."
        ),
        "spread": (
            "Label key that identifies a failure domain, such as `zone`. Where possible, Fairlead selects control "
            "plane nodes that each have a different value for this label."
        ),
        "schedulable": (
            "Whether workloads can be scheduled on control plane nodes. With `false`, the nodes are tainted. With "
            "`auto`, they are schedulable only while the cluster has no workers outside tainted pools."
        ),
        "address": (
            "Virtual IP (VIP) of the API server, for high availability: an unused IPv4 address on the nodes' "
            "network. keepalived assigns it to one control plane node with a ready API server, and moves it to "
            "another node on failure. The control plane nodes must share a layer 2 network and allow VRRP (IP "
            "protocol 112). On cloud networks without layer 2 or VRRP support, use a load balancer and `endpoint`."
        ),
        "extraSANs": (
            "Additional DNS names and IP addresses for the API server's certificate (subject alternative names), such "
            "as a public IP address behind NAT. A change reissues the certificates without a restart."
        ),
    },
    "Workers": {
        "match": (
            "Label selector: every node that has these labels and is not yet in a cluster becomes a worker. If "
            "empty, selects the nodes whose join token names this cluster."
        ),
        "maxUnavailable": (
            "Maximum number of workers that can be unavailable at once during a rolling update or upgrade, as a "
            "number or a percentage, such as `2` or `10%`. Unhealthy workers count toward the limit. If they use it "
            "up, the update continues with 1 worker at a time."
        ),
    },
    "Proxy": {
        "url": (
            "URL of the proxy, such as `http://proxy.example.com:3128`. Credentials are not supported, because the "
            "URL is visible in the container's environment."
        ),
        "noProxy": (
            "Additional hostnames and domains that bypass the proxy (`NO_PROXY`), such as `.example.com`. URLs with an "
            "IPv4 address, `.svc` and the cluster domain always bypass it."
        ),
    },
    "UpgradeOptions": {
        "drain": (
            "Whether each worker and each schedulable control plane node is cordoned and drained before its kubelet "
            "is upgraded. A single control plane node is not drained if no worker accepts its pods."
        ),
        "drainTimeout": "Time limit for draining one node, such as `10m`. The upgrade stops if pods remain.",
        "pauseBeforeFinalize": (
            "Whether the upgrade pauses before its point of no return, so that you can test the new control plane. "
            "Continue with `fairlead rollout confirm`, or roll back with `fairlead rollout undo`."
        ),
    },
    "RebootWindow": {
        "day": "Day of the week in UTC on which the window opens, such as `sunday`.",
        "window": (
            "Start and end time in UTC, such as `02:00-05:00` or `22:00-04:00`, at least 30 minutes apart. No wave "
            "starts after the end."
        ),
    },
    "BackupSettings": {
        "enabled": "Whether snapshots are scheduled. The shorthand is `backups: false`. Existing snapshots are kept.",
        "interval": "Time between scheduled snapshots, from `1m` to `30d`, such as `30m`, `6h` or `1d`.",
        "retention": (
            "Number of scheduled snapshots to keep, from 1 to 1000. Manual and imported snapshots do not count. "
            "The newest verified snapshot is always kept. While a storage is full or unreachable, the "
            "snapshots in it are kept too."
        ),
        "volumes": (
            "Scheduled backups of local and shared volumes to the fleet's S3 storage, with restic. Disabled by "
            "default, and independent of the snapshot schedule. To exclude a PersistentVolumeClaim (PVC), annotate it "
            'with `fairlead.dev/backup: "false"`.'
        ),
        "volumeCopies": (
            "Scheduled copies of local volumes on another server, which need no S3 storage and are not off-site. "
            "A single server keeps the copies itself. Enabled by default. To exclude a PersistentVolumeClaim (PVC), "
            'annotate it with `fairlead.dev/copy: "false"`.'
        ),
    },
    "VolumeCopySettings": {
        "enabled": (
            "Whether copies are scheduled. The shorthand is `volumeCopies: false`. Existing copies are deleted a week "
            "after you disable them."
        ),
        "interval": "Time between the copies of each volume, from `1m` to `30d`, such as `15m`, `1h` or `1d`.",
        "retention": (
            "Number of newest scheduled copies to keep for each volume, from 1 to 24. One copy of each day also stays "
            "for a week."
        ),
    },
    "VolumeBackupSettings": {
        "enabled": "Whether volume backups are scheduled. The shorthand is `volumes: true`. Disabling deletes nothing.",
        "interval": "Time between the backups of each volume, from `1m` to `30d`, such as `30m`, `6h` or `1d`.",
        "retention": (
            "Number of newest verified backups to keep for each volume, from 1 to 1000. Manual backups count too."
        ),
        "keepDaily": (
            "Number of days whose first backup is also kept, from 0 to 1000. "
            "Default: 7 if `retention` is at least 14, otherwise 0."
        ),
        "keepWeekly": (
            "Number of weeks whose first backup is also kept, from 0 to 1000. "
            "Default: 4 if `retention` is at least 14, otherwise 0."
        ),
        "keepMonthly": (
            "Number of months whose first backup is also kept, from 0 to 1000. "
            "Default: 3 if `retention` is at least 14, otherwise 0."
        ),
        "window": (
            "Daily time window in UTC in which scheduled backups start, such as `22:00-04:00`. An `interval` above "
            "`1d` is then rounded down to whole days. Default: any time."
        ),
        "weeklyVerifyPercent": (
            "Percentage of each repository that verification downloads per week, from 1 to 100. New data is also "
            "read once."
        ),
        "maxFreezeSeconds": (
            "Longest time that a volume's pods are frozen for the final pass of a backup, in seconds, from 1 to 600. "
            "A pod's liveness probe can lower the limit. A backup that needs more time fails."
        ),
    },
    "Security": {
        "profile": (
            "Hardening profile. `cis` follows the CIS Kubernetes Benchmark: it also enforces the `baseline` Pod "
            "Security Standard, and blocks connections from pods to etcd, the kubelets and the controller."
        ),
        "secretsEncryption": "Whether Secrets are encrypted at rest, in etcd and in its snapshots. Default: `true`.",
        "audit": (
            "Audit log of the API server, in `/var/log/kubernetes/audit` on each control plane node. Set it to `true`, "
            "`false` or a map of its settings. Enabled by default."
        ),
        "anonymousAccess": (
            "Access for requests without credentials. `health` allows only `/healthz`, `/livez` and `/readyz`. `rbac` "
            "allows everything that RBAC grants to `system:unauthenticated`. Default: `health`."
        ),
        "maxTokenLifetime": (
            "Maximum lifetime of a requested service account token, in hours or days, such as `12h` or `30d`. The "
            "tokens that are mounted in pods expire after 1 hour, and the kubelet renews them. `unlimited` removes "
            "both limits. Default: `24h`."
        ),
        "modernCiphers": (
            "Whether the API server, controller manager, scheduler and kubelet accept only TLS cipher suites with "
            "forward secrecy and authenticated encryption (ECDHE with AES-GCM or ChaCha20). Default: `true`."
        ),
        "nonRootEtcd": "Whether etcd runs as a non-root user without Linux capabilities. Default: `true`.",
        "podSecurity": (
            "Default Pod Security Admission (PSA) levels. The `pod-security.kubernetes.io` labels of a namespace "
            "override them."
        ),
        "oidc": "OpenID Connect (OIDC) provider for single sign-on (SSO). The API server accepts its ID tokens.",
    },
    "AuditSettings": {
        "enabled": "Whether the API server writes an audit log. The shorthand is `audit: false`.",
        "maxAge": "Number of days to keep rotated audit log files.",
        "maxBackups": "Number of rotated audit log files to keep on each control plane node.",
        "maxSize": "Size in MiB at which the audit log is rotated.",
    },
    "PodSecurity": {
        "enforce": (
            "Pods that violate this Pod Security Standard are rejected. Default: `privileged`, which allows all pods, "
            "or `baseline` with `profile: cis`."
        ),
        "warn": (
            "Pods that violate this Pod Security Standard cause a warning and an audit log annotation. Default: "
            "`baseline`, or `restricted` with `profile: cis`."
        ),
        "exemptNamespaces": (
            "Namespaces in which pods are never checked. `kube-system` is always exempt, and the namespaces of add-ons "
            "have their own labels. A tenant's namespace cannot be exempt."
        ),
    },
    "Oidc": {
        "issuerUrl": (
            "HTTPS URL of the provider, such as `https://dex.example.com`. It must equal the `iss` claim of the tokens."
        ),
        "clientId": "Client ID that a token must have in its `aud` claim. Required unless `audiences` is set.",
        "audiences": "Other accepted values of the `aud` claim. A token needs only one of them.",
        "usernameClaim": "Claim that has the user name, such as `email`.",
        "usernamePrefix": "Prefix for user names, so that the provider cannot impersonate other users.",
        "groupsClaim": "Claim that has the user's groups. A token without this claim has no groups.",
        "groupsPrefix": "Prefix for group names, so that the provider cannot grant groups such as `system:masters`.",
        "certificateAuthority": (
            "Certificate authority (CA) of the provider's HTTPS certificate, as PEM text. If omitted, the public CAs "
            "in the API server's image are trusted."
        ),
    },
    "Monitoring": {
        "exposeComponents": (
            "Whether etcd, the scheduler, the controller manager, kube-proxy and CoreDNS serve metrics on the node's "
            "network, with Services in `kube-system`. The metrics of etcd, kube-proxy and CoreDNS need no credentials."
        ),
    },
    "Pool": {
        "runtime": "The container runtime of the pool's pods. Default: `spec.runtime`.",
        "match": (
            "Fleet labels that a node must have to join the cluster in this pool, such as `gpu: a100`. If a node "
            "matches several pools, the pool with the most `match` labels is used, and then the first name in "
            "alphabetical order."
        ),
        "labels": (
            "Kubernetes labels of the pool's Nodes. Each Node also gets `fairlead.dev/pool` with the name of the "
            "pool. A change restarts nothing."
        ),
        "taints": "Taints of the pool's Nodes. A Node has them from its registration on. A change restarts nothing.",
        "maxUnavailable": (
            "Number or percentage of the pool's nodes that a rolling update changes at once, such as `2` or `25%`. "
            "At least one node is always allowed."
        ),
        "components": (
            "Flags and configuration overrides for the pool's nodes, merged over `spec.components`. Only `kubelet` "
            "is supported. A change causes a rolling update of the pool's kubelets."
        ),
    },
    "Taint": {
        "key": "Key of the taint, such as `dedicated` or `nvidia.com/gpu`.",
        "value": "Value of the taint.",
        "effect": (
            "Effect on pods that do not tolerate the taint. `NoSchedule` blocks new pods, `PreferNoSchedule` avoids "
            "the node if possible, and `NoExecute` also evicts running pods."
        ),
    },
    "Firewall": {
        "enabled": "Whether agents filter the traffic to the ports of the cluster's components.",
        "dns": (
            "CIDRs that can query CoreDNS, in addition to nodes, pods and `trustedNetworks`. Use `[0.0.0.0/0]` to "
            "publish `dns.zones`. Public clients that are not trusted can resolve no other names."
        ),
        "apiServer": (
            "CIDRs that can connect to the API server, in addition to nodes, pods and `trustedNetworks`. If omitted, "
            "any client can connect."
        ),
        "nodePorts": (
            "CIDRs that can connect to NodePorts, in addition to nodes, pods and `trustedNetworks`. If omitted, any "
            "client can connect. Requires kube-proxy."
        ),
    },
    "Network": {
        "encryption": (
            "Encryption of pod traffic between nodes. `wireguard` selects flannel's WireGuard backend instead of "
            "VXLAN. It requires the kernel module `wireguard`, and UDP port 51820 between nodes."
        ),
        "trustedNetworks": (
            "IPv4 and IPv6 CIDRs that the node firewall allows in addition to the cluster's nodes, such as a "
            "monitoring server's. If omitted, all private address ranges are trusted. `[]` trusts only the nodes."
        ),
        "firewall": (
            "The node firewall, which closes the ports of etcd, the kubelet, DNS and the overlay network to untrusted "
            "clients. It filters no other program's ports. Enabled by default."
        ),
        "pods": (
            "Pod CIDR (cluster CIDR): the IPv4 range for pod IP addresses. For dual stack, list one IPv4 and one IPv6 "
            "CIDR here and in `services`, in any order. IPv4 is always the primary family. The IPv6 CIDR is a /32 to "
            "/60, and each node gets a /64. A CIDR must not overlap `services`. While the cluster has nodes, it can "
            "only grow to a larger CIDR with the same first address."
        ),
        "nodePrefix": (
            "Prefix length (node CIDR mask size) of the IPv4 pod CIDR that each node gets from `pods`, from 16 to 28. "
            "It limits the number of pods per node: for example, a /26 allows 60 pods. Immutable while the cluster has "
            "nodes."
        ),
        "services": (
            "Service CIDR: the IPv4 range for the cluster IPs of Services, from /12 to /28. For dual stack, list one "
            "IPv4 and one IPv6 CIDR (/64 to /120). Immutable while the cluster has nodes. To add addresses later, "
            "create a ServiceCIDR object."
        ),
        "domain": "Cluster domain: the DNS suffix of Services and pods. Immutable while the cluster has nodes.",
        "plugin": (
            "Network plugin (CNI) that connects pods on different nodes. With `none`, you install your own CNI, such "
            "as Cilium or Calico. Immutable while the cluster has nodes."
        ),
        "kubeProxy": (
            "Whether kube-proxy runs. `false` requires `plugin: none` and a CNI that replaces kube-proxy. Immutable "
            "while the cluster has nodes."
        ),
    },
    "Dns": {
        "zones": (
            "Custom DNS zones that CoreDNS serves, as a map from zone name to zone file. Paths are relative to the "
            "spec file. CoreDNS does not forward queries for a zone or its subdomains, so names in the zone that "
            "are missing from the file do not resolve."
        ),
        "forward": (
            "Upstream DNS servers (resolvers) for all names outside the cluster domain and `zones`. Each entry is an "
            "IP address with an optional port, a DNS over TLS server such as `tls://9.9.9.9%dns.quad9.net`, or the "
            "path of a resolv.conf file on the node."
        ),
    },
    "ComponentOptions": {
        "args": (
            "Extra command-line flags (extra args), such as `feature-gates` or `enable-admission-plugins`. Use the "
            "upstream flag names without leading dashes. Values are strings, so quote numbers and booleans. Flags that "
            "Fairlead manages are rejected."
        ),
        "config": (
            "Settings that are merged into the configuration file of the kubelet (KubeletConfiguration) or kube-proxy "
            "(KubeProxyConfiguration), such as `maxPods` or `nodePortAddresses`. Use the upstream field names. "
            "Settings that Fairlead manages are rejected."
        ),
        "files": (
            "Extra files for the component, such as an audit policy, as a map from the file name in the container to "
            "a path relative to the spec file. A change causes a rolling update of the component."
        ),
    },
    "Addons": {name: addon.description for name, addon in ADDONS.items() if addon.description},
    **{model: keys for addon in ADDONS.values() for model, keys in addon.setting_descriptions.items()},
    "Addon": {
        "enabled": (
            "Whether the add-on is enabled. As a shorthand, set the add-on itself to `true` or `false`, such as "
            "`metricsServer: false`."
        ),
    },
    "ManifestEntry": {
        "path": "Path of a manifest file, or of a directory with .yaml or .json files, relative to the spec file.",
        "namespace": (
            "Namespace for namespaced objects that do not specify one. If omitted, they are created in `default`."
        ),
    },
    "ReleaseEntry": {
        **_CHART_FIELDS,
        "apiVersions": "Has no effect, because Helm reads the APIs of the cluster.",
        "wait": "Whether Helm waits until the release's workloads are ready, as with `helm install --wait`.",
        "timeout": "How long Helm waits for each hook and for the workloads, such as `90s`, `20m` or `1h`.",
    },
    "ChartEntry": {
        **_CHART_FIELDS,
        "apiVersions": "Additional entries for `.Capabilities.APIVersions`, as GROUP/VERSION or GROUP/VERSION/KIND.",
    },
    "TenantOperator": {
        "resources": (
            "Custom resources that tenants can manage, such as `clusters.postgresql.cnpg.io`, or "
            "`*.postgresql.cnpg.io` for a whole API group. Offer only resources that cannot affect other namespaces."
        ),
    },
    "NamespaceQuota": {
        key: f"The namespace's part of the tenant's `{key}`. If omitted, it is that quota divided by the number of the "
        "tenant's namespaces."
        for key in ("cpu", "memory", "storage", "pods", "scratch")
    },
    "Tenant": {
        "namespaces": (
            "Additional namespaces, by suffix: `staging` in tenant `shop` creates `shop-staging`. Each has its own "
            "network isolation and a part of the quota. The tenant's first namespace keeps the rest."
        ),
        "images": "Image quota: the maximum total size of the images that the tenant's members push.",
        "scratch": (
            "Ephemeral storage quota: the maximum sum of the pods' `ephemeral-storage` limits, or `unlimited`. A "
            "container's default limit is 1Gi. If omitted, the quota is 2Gi times `pods`, but a tenant that has no "
            "quota yet stays unlimited."
        ),
        "maxObjectSize": (
            "Maximum size of the data in each Secret and ConfigMap, from `10Ki` to `999Ki`, or `unlimited` for "
            "Kubernetes' limit of 1Mi. If omitted, it is 256Ki, but a tenant that has no limit stays unlimited. "
            "Any size also limits each pod's labels to 8 KiB."
        ),
        "priorityClasses": "PriorityClasses that the tenant's pods can use, in addition to a `globalDefault` class, "
        "or `unlimited`.",
        "volumeCopies": "Whether the tenant's local volumes get the scheduled copies of `spec.backups.volumeCopies`.",
        "volumeSizes": (
            "`enforced` limits each local volume to the size of its PersistentVolumeClaim, on ext4 or XFS with project "
            "quotas and Linux 5.14. `unlimited` only reports larger volumes. If omitted, it is `enforced`, but a "
            "tenant that has no limit stays unlimited. Without `userNamespaces`, a pod can move its files to another "
            "project and exceed the limit."
        ),
        "userNamespaces": (
            "Whether new pods run in user namespaces (`hostUsers: false`). Requires containerd and Linux 6.3 on all "
            "nodes. Such pods cannot mount NFS volumes."
        ),
        "defaultMemoryLimit": "Memory limit of a container that sets none, such as `512Mi` or `2Gi`. At least 100Mi.",
        "bandwidth": (
            "Bandwidth limit of each new pod in each direction, in bits per second, such as `100M` or `1G`. The "
            "runtime first allows a burst of 512 MiB. A custom CNI must support Kubernetes' bandwidth annotations."
        ),
        "admins": (
            "Users who can manage workloads in the tenant's namespace. Create a kubeconfig for each with "
            "`fairlead kubeconfig CLUSTER --tenant TENANT --user USER`. Removing a user from the list revokes the "
            "user's access."
        ),
        "cpu": "CPU quota: the maximum sum of the CPU requests of the tenant's pods, such as `8`, `0.5` or `500m`.",
        "memory": "Memory quota: the maximum sum of the memory limits of the tenant's pods, such as `16Gi`.",
        "storage": (
            "Storage quota: the maximum total size of the tenant's PersistentVolumeClaims (PVCs), such as `100Gi`."
        ),
        "pods": (
            "Maximum number of pods. This also limits most other kinds of objects, such as Deployments, Services "
            "and Secrets, to 10 times this number each."
        ),
        "loadBalancers": "Maximum number of Services of type LoadBalancer. Their total ports are limited to 10 "
        "times this number.",
        "domains": (
            "Domains, including their subdomains, that the tenant's Ingresses and Gateway API routes can use as "
            "hostnames. The domains of different tenants must not overlap."
        ),
        "tlsSecrets": (
            "Whether the tenant can set `tls[].secretName` in Ingresses while the ingress add-on is enabled. Traefik "
            "can serve such a certificate for any hostname in the cluster, so allow this only for a trusted tenant. "
            "Certificates from `ingress.acme` do not require this setting."
        ),
        "reach": (
            "Private networks that the tenant's pods can connect to (egress allow list), as CIDRs such as "
            "`[10.20.0.0/24]`. IPv6 CIDRs require dual stack. Traffic to nodes, and to pods in other namespaces, stays "
            "blocked."
        ),
        "runtime": (
            "Docker runtime (RuntimeClass) for all new pods of the tenant, such as `runsc` for gVisor sandboxes. If "
            "omitted, pods use Docker's default runtime."
        ),
    },
}
