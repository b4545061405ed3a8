"""A command that counts as completed has all its output, also if it ends at the deadline or loses its connection."""

import paramiko
import pytest

from stressor.access.ssh.base import SshError, UnreachableReason
from stressor.access.ssh.paramiko_channel import ParamikoSession
from stressor.base.common.concurrency import Deadline


class StandInTransport:
    def __init__(self, is_connected):
        self.is_connected = is_connected

    def join(self, timeout_s):
        pass

    def is_active(self):
        return self.is_connected


def build_exited_channel(output, *, has_eof, is_connected=True):
    """A real channel in the state that paramiko's thread leaves after exit status 0."""
    channel = paramiko.Channel(1)
    channel.transport = StandInTransport(is_connected)
    channel.in_buffer.feed(output)
    channel.exit_status, channel.eof_received = 0, has_eof
    channel.eof_sent = True
    with channel.lock:
        channel._set_closed()
    return channel


@pytest.mark.parametrize("deadline_s", [0.0, 10.0])
def test_output_is_whole_even_if_it_arrives_at_the_deadline(deadline_s):
    channel = build_exited_channel(b"first\nlast\n", has_eof=True)

    result = ParamikoSession(channel, Deadline.after(deadline_s)).wait_for_exit(b"")

    assert (result.returncode, result.stdout) == (0, b"first\nlast\n")


def test_i4_connection_lost_after_the_exit_status_but_before_the_end_of_output_is_no_result():
    channel = build_exited_channel(b"first\n", has_eof=False, is_connected=False)

    with pytest.raises(SshError) as caught:
        ParamikoSession(channel, Deadline.after(10.0)).wait_for_exit(b"")

    assert caught.value.reason is UnreachableReason.LOST


@pytest.mark.parametrize(("has_eof", "is_connected"), [(True, False), (False, True)])
def test_output_counts_if_the_server_ended_it(has_eof, is_connected):
    channel = build_exited_channel(b"first\n", has_eof=has_eof, is_connected=is_connected)

    result = ParamikoSession(channel, Deadline.after(10.0)).wait_for_exit(b"")

    assert (result.returncode, result.stdout) == (0, b"first\n")
