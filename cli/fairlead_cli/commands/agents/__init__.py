"""The `fairlead agents` commands."""
