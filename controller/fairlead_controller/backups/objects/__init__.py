"""Object stores for backups: a local directory, an S3 bucket, and encryption on top of either."""
