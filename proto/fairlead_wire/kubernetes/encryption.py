"""The API server's configuration for the encryption of Secrets at rest, and the format of encrypted values in etcd."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterable

IDENTITY_KEY_ID = "identity"
"""The key ID of Secrets that are stored unencrypted."""
ENCRYPTED_PREFIX = b"k8s:enc:"
CONFIG_FLAG = "encryption-provider-config"
_HEADER = """\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources:
      - secrets
    providers:
"""


def get_value_prefix(key_id: str) -> bytes:
    """Return the start of each value in etcd that is encrypted with a key."""
    return ENCRYPTED_PREFIX + f"secretbox:v1:{key_id}:".encode()


def render_encryption_config(keys: Iterable[tuple[str, bytes]]) -> bytes:
    """Render an EncryptionConfiguration from key IDs and keys. The first key encrypts, and all keys decrypt.

    The result is block YAML, because CIS benchmark tools search it line by line.
    """
    return (_HEADER + "".join(_render_provider(key_id, secret) for key_id, secret in keys)).encode()


def _render_provider(key_id: str, secret: bytes) -> str:
    if key_id == IDENTITY_KEY_ID:
        return "      - identity: {}\n"
    return (
        "      - secretbox:\n"
        "          keys:\n"
        f'            - name: "{key_id}"\n'
        f'              secret: "{b64encode(secret).decode()}"\n'
    )
