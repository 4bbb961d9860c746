"""Pure decisions about snapshots: when to create them, where to copy them, and when they expire."""
