"""Actions for node pools and the fleet labels that select their nodes."""
