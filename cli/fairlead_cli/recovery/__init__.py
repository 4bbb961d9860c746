"""What a user can see and restore after a failure: backup coverage, the emergency status and the choices."""
