"""Describes the certificates and keys of a cluster, and the effects of their rotation."""
