"""Formats the output of `fairlead rollout` and `fairlead node reboot`."""
