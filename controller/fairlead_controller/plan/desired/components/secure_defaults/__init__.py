"""The flags and configuration files that implement `spec.security` in the Kubernetes components."""
