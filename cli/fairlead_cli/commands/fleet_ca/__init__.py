"""The `fairlead fleet` commands that rotate the fleet CA."""
