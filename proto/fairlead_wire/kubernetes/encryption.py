"""The API server's configuration for the encryption of Secrets at rest, and the format of encrypted values in etcd."""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from collections.abc import Iterable
from hashlib import sha256

IDENTITY_KEY_ID = "identity"
"""The key ID of Secrets that are stored unencrypted."""
ENCRYPTED_PREFIX = b"k8s:enc:"
CONFIG_FLAG = "encryption-provider-config"
CONFIG_DIRECTORY = "/etc/kubernetes/pki/encryption"
CONFIG_PATH = f"{CONFIG_DIRECTORY}/config.yaml"
_PROVIDER = re.compile(rb'- identity:|- name: "([^"]+)"')
_KEY = re.compile(rb'- name: "([0-9a-f]{16})"\s+secret: "([A-Za-z0-9+/]{43}=)"')
_HEADER = """\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources:
      - secrets
    providers:
"""


def compute_key_id(secret: bytes) -> str:
    """Return the ID of an encryption key, which is not secret."""
    return sha256(b"fairlead secrets key id v1" + secret).hexdigest()[:16]


def set_config_flag(args: Iterable[str], path: str) -> tuple[str, ...]:
    """Return the API server's arguments with the flag for the configuration at `path`, in place of any other."""
    others = (argument for argument in args if argument.partition("=")[0].replace("_", "-") != f"--{CONFIG_FLAG}")
    return (*others, f"--{CONFIG_FLAG}={path}")


def get_value_prefix(key_id: str) -> bytes:
    """Return the start of each value in etcd that is encrypted with a key."""
    return ENCRYPTED_PREFIX + f"secretbox:v1:{key_id}:".encode()


def render_encryption_config(keys: Iterable[tuple[str, bytes]]) -> bytes:
    """Render an EncryptionConfiguration from key IDs and keys. The first key encrypts, and all keys decrypt.

    The result is block YAML, because CIS benchmark tools search it line by line.
    """
    return (_HEADER + "".join(_render_provider(key_id, secret) for key_id, secret in keys)).encode()


def list_key_ids(config: bytes) -> list[str]:
    """Return the key IDs in a result of `render_encryption_config`. The first key encrypts."""
    return [key_id.decode() or IDENTITY_KEY_ID for key_id in _PROVIDER.findall(config)]


def parse_encryption_config(config: bytes) -> dict[str, bytes]:
    """Return the keys in a result of `render_encryption_config` by ID, without `identity`."""
    return {key_id.decode(): b64decode(secret) for key_id, secret in _KEY.findall(config)}


def _render_provider(key_id: str, secret: bytes) -> str:
    if key_id == IDENTITY_KEY_ID:
        return "      - identity: {}\n"
    return (
        "      - secretbox:\n"
        "          keys:\n"
        f'            - name: "{key_id}"\n'
        f'              secret: "{b64encode(secret).decode()}"\n'
    )
