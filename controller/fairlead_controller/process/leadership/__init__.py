"""Runs a controller as a standby or as the leader of the controllers that share a PostgreSQL database."""
