component: kubelet
image: fairlead/kubelet:v1.37.2
kind: service
entrypoint:
- /usr/bin/nsenter
- --target=1
- --mount
- --wd=.
- --
- ./usr/local/bin/kubelet
args:
- --config=/etc/kubernetes/kubelet/config.yaml
- --kubeconfig=/etc/kubernetes/kubelet/kubeconfig
- --hostname-override=lab-2
- --node-ip=172.30.0.12
- --root-dir=/var/lib/kubelet
- --cert-dir=/var/lib/kubelet/pki
- --config-dir=/etc/kubernetes/kubelet/conf.d
inputs:
- path: /etc/kubernetes/kubelet/config.yaml
  on_change: replace
  digest: 7463fd1d358fb9c8b65f78fc37e442d08bcf5d4ac7c70b93d90c6655edd9ea16
- path: /etc/kubernetes/kubelet/kubeconfig
  on_change: replace
  digest: bd830b71eabe47a2684d50324308d2582a9ec5e591c385389fdc65ac89aeecf6
- path: /etc/kubernetes/kubelet/conf.d/taints.conf
  on_change: none
- path: /etc/kubernetes/kubelet/resolv.conf
  on_change: none
- path: /etc/kubernetes/pki/authorities/ca.crt
  on_change: none
- path: /etc/kubernetes/pki/kubelet/client.crt
  on_change: none
- path: /etc/kubernetes/pki/kubelet/serving.crt
  on_change: none
privileged: true
host_pid: true
probe:
  kind: node_ready
  host: 127.0.0.1
  port: 7443
  path: /api/v1/nodes/lab-2
  authority: /etc/kubernetes/pki/authorities/ca.crt
  certificate: /etc/kubernetes/pki/kubelet/client.crt
  start_timeout_ms: 300000
limits:
  stop_seconds: 10
  log_bytes: 10485760
  log_files: 3
footprint:
  directories:
  - /var/lib/kubelet
  - /var/log/pods
  - /var/log/containers
  container_labels:
  - io.kubernetes.docker.type=container
  - io.kubernetes.docker.type=podsandbox
directories:
- /var/lib/kubelet:rshared
- /var/log/pods
- /var/log/containers
