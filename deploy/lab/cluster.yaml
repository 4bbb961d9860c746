# The lab's cluster spec. `fairlead lab up` copies it to the lab's state directory, adds the lab's settings (such as
# IP addresses for LoadBalancer Services) and applies the copy.
apiVersion: fairlead/v1
kind: Cluster
metadata: {name: lab}
spec:
  kubernetes: v1.37.2
  controlPlane: {count: 1}
  workers: {match: {}}    # all remaining servers, if any
  components:
    kubelet:
      # The servers share this machine's disk. By default, the kubelet requires 15% of the whole disk to be free.
      config:
        evictionHard: {nodefs.available: 1Gi, imagefs.available: 1Gi}
        imageGCHighThresholdPercent: 100
  dns:
    zones: {example.internal: zones/example.internal.zone}
    forward: [/etc/resolv.conf]
