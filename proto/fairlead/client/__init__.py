"""Calls to a controller: what the CLI and people's programs (`from fairlead import Client`) both stand on."""
