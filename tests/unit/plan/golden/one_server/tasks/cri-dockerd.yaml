component: cri-dockerd
image: fairlead/cri-dockerd:0.4.0-1
kind: service
entrypoint:
- /usr/local/bin/cri-dockerd
args:
- --docker-endpoint=
- --container-runtime-endpoint=unix:///run/cri-dockerd.sock
- --cri-dockerd-root-directory=/var/lib/cri-dockerd
- --network-plugin=cni
- --cni-conf-dir=/etc/cni/net.d
- --cni-bin-dir=/usr/local/lib/cni,/opt/cni/bin
- --cni-cache-dir=/var/lib/cni/cache
- --pod-infra-container-image=registry.k8s.io/pause:3.10.2
- --streaming-bind-addr=127.0.0.1:0
env:
- name: DOCKER_API_VERSION
  value: '1.45'
mounts:
- source: /run
  target: /run
  propagation: slave
- source: /var/lib/docker
  target: /var/lib/docker
  propagation: slave
- source: /var/lib/kubelet
  target: /var/lib/kubelet
  propagation: shared
- source: /etc/cni/net.d
  target: /etc/cni/net.d
  read_only: true
  propagation: private
- source: /opt/cni/bin
  target: /opt/cni/bin
  read_only: true
  propagation: private
- source: /var/lib/cni
  target: /var/lib/cni
  propagation: private
- source: /var/lib/cri-dockerd
  target: /var/lib/cri-dockerd
  propagation: private
- source: /var/log/pods
  target: /var/log/pods
  propagation: private
- source: /var/log/containers
  target: /var/log/containers
  propagation: private
- source: /sys
  target: /sys
  propagation: private
- source: /dev
  target: /dev
  propagation: private
inputs:
- path: /etc/cni/net.d/10-fairlead.conflist
  on_change: none
privileged: true
host_pid: true
probe:
  kind: cri
  path: /run/cri-dockerd.sock
  start_timeout_ms: 60000
limits:
  stop_seconds: 10
  log_bytes: 10485760
  log_files: 3
footprint:
  directories:
  - /var/lib/cri-dockerd
  - /var/lib/cni
  - /run/cni-ipam
  chains:
  - CNI-
  nft_tables:
  - ip cni_hostport
  - ip6 cni_hostport
  files:
  - /run/cri-dockerd.sock
directories:
- /etc/cni/net.d
- /opt/cni/bin
- /var/lib/cri-dockerd
- /var/lib/cni
- /run/cni-ipam
- /var/lib/kubelet:rshared
- /var/log/pods
- /var/log/containers
