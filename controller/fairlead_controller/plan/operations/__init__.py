"""The lifecycle, the conflicts and the phases of upgrades, reboots, rotations and restores."""
