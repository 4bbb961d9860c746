"""Actions on a cluster's security settings, certificates and keys."""
