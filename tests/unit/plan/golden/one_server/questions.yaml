apiserver:
  name: apiserver
  kind: connect
  source: 10.244.0.254
  host: 10.96.0.1
  port: 443
dns:
  name: dns
  kind: resolve
  source: 10.244.0.254
  host: 10.96.0.10
  port: 53
  text: kubernetes.default.svc.cluster.local.
dns-configuration:
  name: dns-configuration
  kind: resolve
  host: 172.30.0.11
  port: 53
  text: kubernetes.default.svc.cluster.local.
  identity: lab-1/bf8b623a
etcd:
  name: etcd
  kind: fetch
  host: 127.0.0.1
  port: 2381
  text: /health
outside-names:
  name: outside-names
  kind: resolve_outside
  source: 10.244.0.254
  host: 10.96.0.10
  port: 53
  text: a.root-servers.net.
