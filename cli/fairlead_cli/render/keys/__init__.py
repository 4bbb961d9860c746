"""Formats certificates, CAs, keys and their rotations."""
