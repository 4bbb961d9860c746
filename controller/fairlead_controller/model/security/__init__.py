"""A cluster's security settings and keys."""
