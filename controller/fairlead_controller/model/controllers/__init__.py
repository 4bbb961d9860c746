"""Domain types for the leader and the standby controllers."""
