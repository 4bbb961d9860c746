"""Replaces the agent's own container, with an automatic rollback."""
