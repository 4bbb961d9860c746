"""Evaluates the phases of rolling operations: minor upgrades, their rollback, and reboots."""
