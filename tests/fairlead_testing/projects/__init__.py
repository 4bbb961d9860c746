"""A namespace in memory, and a user who releases Compose projects to it with the real planner and executor."""
