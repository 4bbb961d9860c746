"""Reaches one cluster's Kubernetes objects and disks through its agents."""
