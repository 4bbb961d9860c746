"""The decisions for a restore of etcd: stopping and resuming components, and the actions on etcd's data."""
