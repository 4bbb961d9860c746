"""Records, serves, verifies and prunes the restic repositories in S3 and on nodes."""
