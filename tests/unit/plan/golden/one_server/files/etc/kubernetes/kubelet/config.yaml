{
  "apiVersion": "kubelet.config.k8s.io/v1beta1",
  "authentication": {
    "anonymous": {
      "enabled": false
    },
    "webhook": {
      "enabled": true
    },
    "x509": {
      "clientCAFile": "/etc/kubernetes/pki/authorities/ca.crt"
    }
  },
  "authorization": {
    "mode": "Webhook"
  },
  "cgroupDriver": "cgroupfs",
  "clusterDNS": [
    "10.96.0.10"
  ],
  "clusterDomain": "cluster.local",
  "containerLogMaxSize": "50Mi",
  "containerRuntimeEndpoint": "unix:///run/cri-dockerd.sock",
  "failCgroupV1": false,
  "failSwapOn": false,
  "healthzBindAddress": "127.0.0.1",
  "healthzPort": 10248,
  "kind": "KubeletConfiguration",
  "mergeDefaultEvictionSettings": true,
  "readOnlyPort": 0,
  "resolvConf": "/etc/kubernetes/kubelet/resolv.conf",
  "rotateCertificates": false,
  "seccompDefault": true,
  "tlsCertFile": "/etc/kubernetes/pki/kubelet/serving.crt",
  "tlsPrivateKeyFile": "/etc/kubernetes/pki/kubelet/serving.key",
  "volumePluginDir": "/var/lib/kubelet/volumeplugins"
}
