"""The actions of a key rotation that write Secrets again."""
