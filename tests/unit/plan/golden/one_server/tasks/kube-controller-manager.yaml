component: kube-controller-manager
image: registry.k8s.io/kube-controller-manager:v1.37.2
kind: service
entrypoint:
- /usr/local/bin/kube-controller-manager
args:
- --kubeconfig=/etc/kubernetes/kube-controller-manager/kubeconfig
- --authentication-kubeconfig=/etc/kubernetes/kube-controller-manager/kubeconfig
- --authorization-kubeconfig=/etc/kubernetes/kube-controller-manager/kubeconfig
- --bind-address=127.0.0.1
- --leader-elect=true
- --use-service-account-credentials=true
- --allocate-node-cidrs=false
- --cluster-cidr=10.244.0.0/16
- --client-ca-file=/etc/kubernetes/pki/authorities/ca.crt
- --requestheader-client-ca-file=/etc/kubernetes/pki/authorities/front-proxy-ca.crt
- --root-ca-file=/etc/kubernetes/pki/authorities/ca.crt
- --cluster-signing-cert-file=/etc/kubernetes/pki/kube-controller-manager/ca.crt
- --cluster-signing-key-file=/etc/kubernetes/pki/kube-controller-manager/ca.key
- --service-account-private-key-file=/etc/kubernetes/pki/service-account/sa.key
- --tls-cert-file=/etc/kubernetes/pki/kube-controller-manager/serving.crt
- --tls-private-key-file=/etc/kubernetes/pki/kube-controller-manager/serving.key
- --profiling=false
- --kube-api-burst=200
mounts:
- source: /etc/kubernetes/kube-controller-manager
  target: /etc/kubernetes/kube-controller-manager
  read_only: true
  propagation: private
- source: /etc/kubernetes/pki/kube-controller-manager
  target: /etc/kubernetes/pki/kube-controller-manager
  read_only: true
  propagation: private
- source: /etc/kubernetes/pki/service-account
  target: /etc/kubernetes/pki/service-account
  read_only: true
  propagation: private
- source: /etc/kubernetes/pki/authorities
  target: /etc/kubernetes/pki/authorities
  read_only: true
  propagation: private
inputs:
- path: /etc/kubernetes/kube-controller-manager/kubeconfig
  on_change: replace
  digest: 430a790de6d5da0f8d65aca83fa5ff0f1595e7086f8325b7d0dbe69b16e2b52b
- path: /etc/kubernetes/pki/authorities/ca.crt
  on_change: none
- path: /etc/kubernetes/pki/authorities/front-proxy-ca.crt
  on_change: none
- path: /etc/kubernetes/pki/service-account/sa.key
  on_change: none
- path: /etc/kubernetes/pki/service-account/sa.pub
  on_change: none
- path: /etc/kubernetes/pki/kube-controller-manager/ca.key
  on_change: none
- path: /etc/kubernetes/pki/kube-controller-manager/ca.crt
  on_change: none
- path: /etc/kubernetes/pki/kube-controller-manager/client.crt
  on_change: none
- path: /etc/kubernetes/pki/kube-controller-manager/serving.crt
  on_change: none
probe:
  kind: https
  host: 127.0.0.1
  port: 10257
  path: /healthz
  authority: /etc/kubernetes/pki/authorities/ca.crt
  start_timeout_ms: 180000
limits:
  stop_seconds: 10
  log_bytes: 10485760
  log_files: 3
