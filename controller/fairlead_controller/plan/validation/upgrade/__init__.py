"""The checks that decide whether a minor upgrade of Kubernetes may start."""
