"""Formats the output of `fairlead rollout history` and `fairlead rollout undo`."""
