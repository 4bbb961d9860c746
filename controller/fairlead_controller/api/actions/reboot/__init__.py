"""Previews, starts and cancels reboots of nodes."""
