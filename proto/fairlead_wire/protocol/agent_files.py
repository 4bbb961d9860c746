"""The only readers of the files in an agent's state directory. The controller and the CLI use them for a takeover.

Each reader raises `ValueError` for a file that is damaged or has another format.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from cryptography import x509

from fairlead_wire.protocol.endpoints import Endpoint, select_valid
from fairlead_wire.security.channels import Credentials
from fairlead_wire.security.identity import PrivateKey, encode_key_pem, load_key

ENDPOINTS_FILE = "endpoints.json"
IDENTITY_FILE = "identity.json"
JOURNAL_FILE = "journal.json"
FORMAT = 1
"""The format of the identity and of the journal."""


@dataclass(frozen=True)
class Identity:
    """The node's ID, fleet and TLS credentials.

    `authority` is the fleet's CA certificate, or two of them during a rotation. It, `chain` and `key` are PEM text.
    `fleet_endpoint` is HOST:PORT. The field names are the keys of identity.json.
    """

    node_id: str
    fleet_id: str
    fleet_endpoint: str
    authority: str
    chain: str
    key: str = field(repr=False)

    @property
    def credentials(self) -> Credentials:
        """The mutual TLS credentials for connecting to the controller."""
        return Credentials(self.fleet_id, self.authority.encode(), self.chain.encode(), self.key.encode())

    @property
    def certificate(self) -> x509.Certificate:
        """The node's own certificate, which is the first in the chain."""
        return x509.load_pem_x509_certificate(self.chain.encode())

    @property
    def private_key(self) -> PrivateKey:
        """The parsed private key of the node's certificate."""
        return load_key(self.key.encode())

    @property
    def validity(self) -> tuple[float, float]:
        """The start and end of the certificate's validity, as Unix timestamps."""
        certificate = self.certificate
        return certificate.not_valid_before_utc.timestamp(), certificate.not_valid_after_utc.timestamp()

    def replace_certificate(self, chain: str, key: PrivateKey) -> Identity:
        """Return a copy of the identity with a new certificate chain and key."""
        return replace(self, chain=chain, key=encode_key_pem(key).decode())


@dataclass(frozen=True)
class SavedEndpoints:
    """The controller addresses that an agent knows. The field names are keys of endpoints.json.

    - `listed`: the latest list from the controller.
    - `last`: the address of the latest session. It remains a fallback, even if it is not listed, until another works.
    - `arguments`: the `--controller` addresses with which the agent last started.
    - `spare`: the endpoints for `arguments`, except those that the controller has since removed from its list.
    - `is_overridden`: whether a user has changed `--controller` since the fleet last moved. This ends once the agent
      has connected to the new address and that address is listed.
    - `holders`: the nodes that store the controller's backup, on which a new controller can take over.
    """

    listed: tuple[Endpoint, ...] = ()
    last: Endpoint | None = None
    arguments: tuple[str, ...] = ()
    spare: tuple[Endpoint, ...] = ()
    is_overridden: bool = False
    holders: tuple[Endpoint, ...] = ()


def decode_identity(content: bytes) -> Identity:
    """Parse identity.json, including its certificate and key."""
    document = decode_versioned(content)
    del document["format"]
    try:
        identity = Identity(**document)
        _ = identity.certificate, identity.private_key
    except (TypeError, AttributeError) as error:
        raise ValueError(f"is corrupt ({type(error).__name__})") from None
    return identity


def decode_versioned(content: bytes) -> dict[str, Any]:
    """Return the JSON document of the identity or the journal. The error's message follows the file's name."""
    try:
        document: dict[str, Any] = json.loads(content)
        format_version = document["format"]
    except (ValueError, KeyError, TypeError):
        raise ValueError("is corrupt") from None
    if format_version != FORMAT:
        raise ValueError(f"has format version {format_version}, but this agent supports only version {FORMAT}")
    return document


def decode_endpoints(content: bytes) -> tuple[str, SavedEndpoints]:
    """Return the fleet's ID and the addresses in endpoints.json. Any keys that a newer agent has added are ignored."""
    try:
        document = json.loads(content)
        return document["fleet_id"], SavedEndpoints(
            _decode_list(document["listed"]),
            next(iter(_decode_list([document["last"]] if document["last"] else [])), None),
            tuple(map(str, document["arguments"])),
            _decode_list(document["spare"]),
            bool(document["is_overridden"]),
            _decode_list(document.get("holders", ())),
        )
    except (KeyError, TypeError) as error:
        raise ValueError(f"is corrupt ({type(error).__name__})") from None


def _decode_list(items: Iterable[Mapping[str, object]]) -> tuple[Endpoint, ...]:
    return select_valid(
        Endpoint(str(item["fleet"]), str(item["enrollment"]), bool(item["advertised"])) for item in items
    )
