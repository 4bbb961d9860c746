"""Decides what a release, a rollback or an undo does. No I/O."""
