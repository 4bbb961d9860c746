"""Shell completion of commands, options and resource names."""
