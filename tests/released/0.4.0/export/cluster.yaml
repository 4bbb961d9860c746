apiVersion: fairlead/v1
kind: Cluster
metadata:
  name: lab
spec:
  kubernetes: v1.37.2
  runtime: containerd
  controlPlane:
    nodes:
    - lab-1
    schedulable: true
  workers:
    match: {}
  pools:
    docker:
      match:
        half: 'yes'
      runtime: docker
  addons:
    metricsServer: false
  dns:
    zones:
      example.internal: files/0001-example.zone
    forward:
    - /etc/resolv.conf
  manifests:
  - manifests
  charts:
  - name: app
    chart: charts/default/app/chart.tgz
    valuesFiles:
    - charts/default/app/values-1.yaml
    timeout: 90s
  network:
    trustedNetworks:
    - 172.30.0.0/16
    firewall:
      dns:
      - 192.0.2.0/24
  components:
    kube-scheduler:
      args:
        v: '2'
    kube-proxy:
      config:
        oomScoreAdj: -1
