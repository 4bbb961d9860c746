"""The protocol of `Host`, with stubs for ssh, sudo and the functions in `deploy/install`."""

from contextlib import contextmanager
from pathlib import Path

import pytest

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.install import hosts
from fairlead_testing.install_servers import write_programs
from fairlead_wire.errors import Invalid, Missing, Refused

PASSWORD = " it's a $ecret \\n ü "
RECORD = '{ printf "%s\\n" "$0 $*"; export -p; } >>visible'
STUBS = {
    # The user's name selects the behavior of sudo.
    "ssh": f"""{RECORD}
while [ "$1" != -- ]; do shift; done
[ "$2" != down ] && [ ! -e lost ] || {{ echo 'No route to host' >&2; exit 255; }}
printf 'Welcome\\nhostname=wrong\\nno newline'; echo Banner >&2
export ACCOUNT="${{2%@*}}" SSH_CONNECTION='198.51.100.1 50000 192.0.2.7 22'
eval "exec $3"
""",
    "sudo": f"""{RECORD}
[ ! -e nopasswd ] || ACCOUNT=cloud
case "$ACCOUNT $*" in
  guest*) echo 'not in the sudoers file' >&2; exit 1 ;;
  cloud*) ;;
  buffered*' -S '*) dd bs=8192 count=1 >/dev/null 2>&1 ;;  # like sudo-rs 0.2.5
  *' -S '*) IFS= read -r typed; IFS= read -r right <right; [ "$typed" = "$right" ] || {{ echo Sorry >&2; exit 1; }} ;;
  *) echo 'sudo: a password is required' >&2; exit 1 ;;
esac
while [ "$1" != sh ]; do shift; done
export ACCOUNT=root; exec "$@"
""",
    "id": '[ "$ACCOUNT" = root ] && echo 0 || echo 1000',
}
FUNCTIONS = """
lock_server() { echo 'status: waiting'; }
show() { printf '<%s>' "$(id -u)" "$@"; }
receive() { echo 'status: receiving'; cat >received; echo stored; }
break_down() { echo PRIVATE KEY; printf %s "$1" >&2; false; echo continued; }
"""


@pytest.fixture(autouse=True)
def _stubs(tmp_path, monkeypatch):
    write_programs(tmp_path / "bin", "cat dd env sh", STUBS)
    (tmp_path / "right").write_text(f"{PASSWORD}\n", "utf-8")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    monkeypatch.setattr(hosts, "_read_functions", lambda: FUNCTIONS)
    monkeypatch.setattr(hosts, "is_interactive", lambda: False)


@contextmanager
def connect(*targets, password=PASSWORD, encoding="utf-8"):
    Path("password").write_text(password, encoding)
    with hosts.connect_hosts(targets, None, Path("password")) as connected:
        yield connected[0]


@pytest.mark.parametrize("targets", [["root@web"], ["cloud@web"], ["admin@web"], ["buffered@web"], []], ids=str)
def test_arguments_arrive_unchanged_as_root_and_no_process_shows_them(targets):
    arguments = ["FLT1-token", "", 'it\'s "so"', "two\nlines\n", "\\n \\c \\0101 \\", "$(id) `id` * %s", "ü\t"]
    with connect(*targets) as host:
        assert host.read("show", *arguments) == "".join(f"<{word}>" for word in ("0", *arguments))
    assert host.local_address == ("192.0.2.7" if targets else "")
    visible = Path("visible").read_text("utf-8") + repr(host)
    assert [secret for secret in ("$ecret", "FLT1-token") if secret in visible] == []


@pytest.mark.parametrize("sudo_reads_password", [True, False])
def test_change_sends_binary_input_and_reports_its_status(sudo_reads_password):
    content, statuses = bytes(range(256)) * 1024, []
    with connect("admin@web") as host:
        if not sudo_reads_password:
            Path("nopasswd").touch()
        assert host.change(statuses.append, "receive", write_input=lambda stream: stream.write(content)) == "stored"
    assert Path("received").read_bytes() == content
    assert statuses == ["waiting", "receiving"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_password_file_may_come_from_windows(encoding):
    with connect(password=f"{PASSWORD}\r\n", encoding=encoding) as host:
        assert host.password == PASSWORD


def test_typed_password_is_retried_and_reused(monkeypatch):
    answers = ["typo", PASSWORD]
    monkeypatch.setattr(hosts, "is_interactive", lambda: True)
    monkeypatch.setattr(hosts, "getpass", lambda _: answers.pop(0))
    with hosts.connect_hosts(["admin@a", "admin@b"], None, None) as connected:
        assert [host.password for host in connected] == [PASSWORD] * 2


@pytest.mark.parametrize(("password", "reason"), [("", "--sudo-password-file"), ("wrong", "Sorry")])
def test_every_failed_login_is_reported(password, reason):
    expected = {"down": "No route", "guest@b": "sudoers", "admin@c": reason}
    with pytest.raises(Refused) as raised, connect("root@a", *expected, password=password):
        pass
    assert [item.where for item in raised.value.problems if expected[item.where] in item.what] == list(expected)


def test_failure_shows_the_reason_but_never_the_output():
    with connect() as host:
        for reason in ("disk full", ""):
            with pytest.raises(StepError) as raised:
                host.read("break_down", reason)
            assert reason in str(raised.value)
            assert "PRIVATE" not in str(raised.value)


def test_lost_connection_ends_an_upload():
    with connect("root@web") as host:
        Path("lost").touch()
        with pytest.raises(StepError, match="SSH connection to root@web"):
            host.change(print, "receive", write_input=lambda stream: stream.write(bytes(1 << 20)))


def test_script_that_is_cut_off_does_not_run(tmp_path):
    with connect("root@web") as host:
        cut = 'for last; do :; done; input=$(cat); printf %s "${input% keep}" | eval "$last"'
        write_programs(tmp_path / "bin", stubs={"ssh": cut})
        with pytest.raises(StepError):
            host.read("receive", "keep")
    assert not Path("received").exists()


def test_invalid_destination_or_missing_ssh_is_reported():
    Path("bin/ssh").unlink()
    for target, error in (("-v", Invalid), ("a,b", Invalid), ("", Invalid), ("ssh://me@[2001:db8::1]:22", Missing)):
        with pytest.raises(error), connect(target):
            pass
