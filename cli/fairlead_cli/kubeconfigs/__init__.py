"""Kubeconfigs and their credentials: issuing, merging, the credential plugin and the emergency kubeconfig."""
