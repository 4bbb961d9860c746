"""Node pools: which pool a worker is in, and the labels and taints of its Kubernetes Node."""
