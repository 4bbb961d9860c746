"""Returns a cluster to an earlier revision of its spec."""
