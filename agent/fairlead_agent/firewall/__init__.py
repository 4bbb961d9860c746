"""The agent's nftables tables: the node firewall, the pod firewall, the leak guard and the tunnel guard."""
