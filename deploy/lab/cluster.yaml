# The lab's cluster. `fairlead lab up` applies a copy, in the lab's own folder, with addresses for LoadBalancers.
apiVersion: fairlead/v1
kind: Cluster
metadata: {name: lab}
spec:
  kubernetes: v1.37.2
  controlPlane: {count: 1}
  workers: {match: {}}    # the other servers, if the lab has any
  dns:
    zones: {example.internal: zones/example.internal.zone}
    forward: [/etc/resolv.conf]
