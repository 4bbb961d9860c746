apiserver:
  name: apiserver
  kind: connect
  source: 10.244.1.254
  host: 10.96.0.1
  port: 443
dns:
  name: dns
  kind: resolve
  source: 10.244.1.254
  host: 10.96.0.10
  port: 53
  text: kubernetes.default.svc.cluster.local.
dns-configuration:
  name: dns-configuration
  kind: resolve
  host: 172.30.0.12
  port: 53
  text: kubernetes.default.svc.cluster.local.
  identity: lab-2/d7691cfb
node/lab-1:
  name: node/lab-1
  kind: connect
  source: 10.244.1.254
  host: 10.244.0.254
  port: 7074
outside-names:
  name: outside-names
  kind: resolve_outside
  source: 10.244.1.254
  host: 10.96.0.10
  port: 53
  text: a.root-servers.net.
