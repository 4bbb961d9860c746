"""Repositories of fleet-wide settings."""
