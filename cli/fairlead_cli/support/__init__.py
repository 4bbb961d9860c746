"""What a maintainer needs to know of a fleet, in one file and without its secrets."""
