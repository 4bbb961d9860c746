"""Changes the etcd data on this node for a restore, and detects a restore that happened without this node."""
