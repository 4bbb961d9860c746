"""Stored state that several subsystems share: activities, operation state, events, copy holders, the disk reserve."""
