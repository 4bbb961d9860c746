"""The soak test's rules for notifications."""

import time

import pytest

from fairlead_testing.notification_receivers import Received, Receivers
from fairlead_testing.soak.notifications import Fault, Inbox, check_messages

PAIR = ("Failure", "Resolved")


def build(label, summary="web-2 is unreachable", body="Next step: Check it."):
    return Received(time.time() + 0.001, f"[Fairlead main] {label}: {summary}", body)


@pytest.mark.parametrize(
    ("labels", "fault", "is_accepted"),
    [
        ((), None, True),
        (PAIR, None, False),
        ((), Fault(0, 60), True),
        (PAIR, Fault(0, 60), True),
        ((), Fault(0, 200), False),
        ((), Fault(0, 60, is_awaited=True), False),
        (PAIR[:1], Fault(0, 200), False),
        (("Failure", *PAIR), Fault(0, 200), True),
        (("Failure", "Partly resolved"), Fault(0, 200), False),
        (PAIR * 3, Fault(0, 200), False),
    ],
)
def test_only_a_fault_causes_a_message_and_a_resolution(labels, fault, is_accepted):
    assert (not check_messages("SMTP", [*map(build, labels)], fault)) == is_accepted


def test_a_planned_step_may_report_only_a_site_that_it_has_harmed():
    messages = [build(label, "Site shop.test is down") for label in PAIR]
    assert [bool(check_messages("SMTP", messages, None, [site])) for site in ("shop.test", "blog.test")] == [
        False,
        True,
    ]


def test_a_step_has_a_latency_and_ignores_warnings():
    receivers = Receivers()
    inbox = Inbox(receivers)
    with inbox.expect_fault():
        for messages in (receivers.emails, receivers.posts):
            messages += [
                build("Warning", "disk"),
                *map(build, PAIR),
                build("Resolved", "disk", "This warning has ended."),
            ]
        inbox.wait_for_message()
    inbox.wait_for_resolution()
    problems, seconds = inbox.finish_step()
    assert problems == []
    assert seconds is not None
