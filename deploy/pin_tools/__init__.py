"""The maintainers' scripts that change the pinned versions in a checkout. They are not in the wheel."""
