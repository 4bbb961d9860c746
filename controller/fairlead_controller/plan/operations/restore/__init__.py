"""The phases of a restore and of a recovery from quorum loss."""
