"""paramiko builds a message under the channel lock but sends it after releasing the lock, so its own thread can send
the close first. sshd then drops the whole connection ("ieof packet referred to nonexistent channel", channels.c), or
applies the message to a session that reused the number. On a busy machine this hit one short command in 30."""

import threading
from typing import TYPE_CHECKING, Any

import paramiko
from paramiko.common import cMSG_CHANNEL_CLOSE

if TYPE_CHECKING:
    from paramiko.message import Message


class OrderedTransport:
    """A per-channel transport proxy that serialises messages and drops any sent after the close.

    Its lock is held no longer than the transport's own send lock.
    """

    def __init__(self, transport: paramiko.Transport) -> None:
        self._transport = transport
        self._sending = threading.Lock()
        self._closed = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def _send_user_message(self, message: "Message") -> None:
        """Called by paramiko.Channel for every message."""
        with self._sending:
            if self._closed:
                return
            self._closed = message.asbytes()[:1] == cMSG_CHANNEL_CLOSE
            self._transport._send_user_message(message)  # type: ignore[attr-defined]


def enforce_message_order(channel: paramiko.Channel) -> paramiko.Channel:
    """Install the proxy. Call this before the channel's first message."""
    channel.transport = OrderedTransport(channel.get_transport())  # type: ignore[assignment]
    return channel
