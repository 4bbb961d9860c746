# To change the cluster, edit this file and run `fairlead plan` and `fairlead apply` with it.
apiVersion: fairlead/v1
kind: Cluster
metadata: {name: "main"}
spec:
  kubernetes: v1.37.2
  runtime: containerd    # `docker` shows pods in `docker ps`, but supports fewer features
  controlPlane:
    count: 3
    schedulable: true    # also run workloads on the control plane nodes
  workers: {match: {}}   # all other servers, including those from `fairlead node add`
  network:
    trustedNetworks: []  # only nodes reach etcd, the kubelets and DNS, even in a shared private network
    pods: 10.244.0.0/16
    services: 10.96.0.0/12
  addons:
    ingress: {hostPorts: true}   # serve Ingresses on ports 80 and 443 of each node
