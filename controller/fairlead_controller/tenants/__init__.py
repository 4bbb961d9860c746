"""The self-service of tenants: their members, their images and their usage."""
