"""The parts of containerd's operation that need the host. cri-dockerd needs only Docker."""
