"""Helpers for the lab tests and benchmarks of key rotation."""
