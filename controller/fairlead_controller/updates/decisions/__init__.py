"""Decides when patches are looked up, and whether a failed update is undone. No I/O."""
