apiVersion: fairlead/v1
kind: Cluster
metadata: {name: released}
spec:
  kubernetes: v1.37.2
  runtime: containerd
  controlPlane: {nodes: [lab-1], schedulable: true}
  workers: {match: {}}
  pools:
    docker: {match: {half: "yes"}, runtime: docker}
  addons:
    metricsServer: false
    ingress:
      hostPorts: true
      trustedProxies: [192.0.2.0/24]
      proxyProtocol: [198.51.100.0/24]
      redirects: {www.example.com: example.com}
      redirectToHttps: true
      accessLog: true
  reboots: {day: sunday, window: "02:00-05:00"}
  backups:
    volumeCopies: {interval: 2h, retention: 3}
  tenants:
    blog:
      cpu: 4
      domains: [blog.example.com]
      namespaces: {staging: {cpu: 1}}
      images: 1Gi
      bandwidth: 100M
      defaultMemoryLimit: 512Mi
    wiki: {volumeCopies: false}
  tenantOperators:
    postgres: {resources: ["*.postgresql.cnpg.io"]}
  dns: {zones: {example.internal: example.zone}, forward: [/etc/resolv.conf]}
  manifests:
    - {name: shop, namespace: shop, chart: ./shop, valuesFiles: [values.yaml]}
  charts:
    - {name: app, chart: ./app, valuesFiles: [app-values.yaml], timeout: 90s}
  network:
    trustedNetworks: [172.30.0.0/16]
    firewall: {dns: [192.0.2.0/24]}
  components:
    kube-scheduler: {args: {v: "2"}}
    kube-proxy: {config: {oomScoreAdj: -1}}
