"""Survives the loss of the controller's server: backups on other nodes, the takeover, and fencing."""
