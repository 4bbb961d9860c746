"""Simulates minor upgrades of Kubernetes and checks version skew, etcd quorum and cordons throughout."""
