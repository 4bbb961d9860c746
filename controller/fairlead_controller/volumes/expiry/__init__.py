"""Deletes the backups and copies that are no longer needed."""
