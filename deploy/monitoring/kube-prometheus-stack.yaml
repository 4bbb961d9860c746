# Values for the kube-prometheus-stack chart (88.5), for a cluster with `monitoring.exposeComponents: true`.
# The chart's own Services select pods. Fairlead's components are not pods, so Fairlead maintains the Services.
kubeEtcd:
  service: {enabled: false}
  serviceMonitor:
    selector: {matchLabels: {fairlead.dev/metrics: etcd}}
    jobLabel: fairlead.dev/metrics
    bearerTokenFile: ""      # Do not send the token over plain HTTP.
kubeControllerManager:
  service: {enabled: false}
  serviceMonitor:
    selector: {matchLabels: {fairlead.dev/metrics: kube-controller-manager}}
    jobLabel: fairlead.dev/metrics
    https: true
    insecureSkipVerify: false
    serverName: localhost    # The certificate does not list the node's IP address.
kubeScheduler:
  service: {enabled: false}
  serviceMonitor:
    selector: {matchLabels: {fairlead.dev/metrics: kube-scheduler}}
    jobLabel: fairlead.dev/metrics
    https: true
    insecureSkipVerify: false
    serverName: localhost    # The certificate does not list the node's IP address.
kubeProxy:
  service: {enabled: false}
  serviceMonitor:
    selector: {matchLabels: {fairlead.dev/metrics: kube-proxy}}
    jobLabel: fairlead.dev/metrics
    bearerTokenFile: ""      # Do not send the token over plain HTTP.
coreDns:
  service: {enabled: false}
  serviceMonitor:
    selector: {matchLabels: {fairlead.dev/metrics: coredns}}
    jobLabel: fairlead.dev/metrics
    bearerTokenFile: ""      # Do not send the token over plain HTTP.
prometheus:
  additionalServiceMonitors:
    - name: fairlead-traefik
      namespaceSelector: {matchNames: [fairlead-ingress]}
      selector: {matchLabels: {fairlead.dev/metrics: traefik}}
      jobLabel: fairlead.dev/metrics
      endpoints: [{port: http-metrics, honorLabels: true}]    # Keep Traefik's own `service` label.
