"""Previews, starts, approves and undoes rotations of certificates, CAs and keys."""
