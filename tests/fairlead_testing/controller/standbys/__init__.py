"""Helpers for tests with several controllers on PostgreSQL."""
