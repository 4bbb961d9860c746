"""The records of etcd snapshots and the settings of their storage."""
