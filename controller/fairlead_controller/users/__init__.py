"""The fleet's users and the tenants' members: invitations, credentials, certificates and revocation."""
