apiVersion: fairlead/v1
kind: Cluster
metadata: {name: lab}
spec:
  kubernetes: v1.37.2
  runtime: containerd
  controlPlane: {nodes: [lab-1], schedulable: true}
  workers: {match: {}}
  pools:
    docker: {match: {half: "yes"}, runtime: docker}
  addons: {metricsServer: false}
  dns: {zones: {example.internal: example.zone}, forward: [/etc/resolv.conf]}
  manifests:
    - {name: shop, namespace: shop, chart: ./shop, valuesFiles: [values.yaml]}
  components:
    kube-scheduler: {args: {v: "2"}}
    kube-proxy: {config: {oomScoreAdj: -1}}
