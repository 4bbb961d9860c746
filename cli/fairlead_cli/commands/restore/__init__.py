"""The commands that restore an etcd snapshot and recover a cluster from quorum loss."""
