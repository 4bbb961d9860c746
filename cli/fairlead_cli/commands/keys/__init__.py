"""The commands that list and rotate certificates, CAs and keys."""
