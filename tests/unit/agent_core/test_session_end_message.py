"""The message that an agent logs when its session ends."""

from __future__ import annotations

from fairlead_agent.session.connection import describe_session_error
from fairlead_wire.errors import Unreachable

HANDSHAKE_ERROR = "Tls handshake failed: SSL_ERROR_SSL: CERTIFICATE_VERIFY_FAILED: self signed certificate in chain"


def test_controller_of_another_fleet_is_explained_with_remedy() -> None:
    message = describe_session_error(Unreachable(HANDSHAKE_ERROR), "fleet:7071", was_open=False)
    assert "fleet:7071 is not the controller" in message
    assert "Nothing on this node was changed" in message
    assert "fairlead node token create" in message
    assert "SSL" not in message


def test_ended_session_is_logged_with_its_reason() -> None:
    message = describe_session_error(Unreachable("It was stopped."), "fleet:7071", was_open=True)
    assert message.startswith("Disconnected")
    assert message.endswith(": It was stopped.")


def test_unreachable_controller_is_logged_with_its_address() -> None:
    message = describe_session_error(Unreachable("Connection refused."), "fleet:7071", was_open=False)
    assert message.endswith("fleet:7071: Connection refused.")
