"""Domain types of agent upgrades."""
