"""Decides which images a tenant can keep, and computes its usage. No I/O."""
