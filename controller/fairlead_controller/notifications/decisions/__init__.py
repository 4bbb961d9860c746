"""Decides which concerns are notified, and writes the messages. No I/O."""
