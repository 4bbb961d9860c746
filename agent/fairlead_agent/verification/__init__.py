"""Tests etcd snapshots in a sandbox: a temporary etcd and API server that are isolated from the live cluster."""
