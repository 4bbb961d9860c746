"""Installs, upgrades and removes Fairlead on servers, through the user's own `ssh`."""
