"""Creates, copies, verifies and expires etcd snapshots, and stores backups on the controller and in S3."""
