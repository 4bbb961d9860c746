"""Restores the firewall rules, routes and sysctls of the pod network after another program has changed them."""
