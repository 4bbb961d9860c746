"""What each subsystem receives at startup: the controller's settings, and the interfaces of the other subsystems."""
