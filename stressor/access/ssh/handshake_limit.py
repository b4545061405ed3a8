"""The hook through which a backend waits for a handshake slot. The limits are in `ssh.dialer`."""

from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, nullcontext

from stressor.access.ssh.base import SshError, UnreachableReason
from stressor.base.common.concurrency import Deadline
from stressor.base.model.hosts import Route

HandshakeSlot = Callable[[Route, float], AbstractContextManager[object]]
"""Takes a route and a maximum wait. Entering raises TimeoutError if no slot is free in time. A normal exit reports a
successful login."""


def grant_slot_immediately(_route: Route, _wait_s: float) -> AbstractContextManager[object]:
    """Grant a slot immediately."""
    return nullcontext()


class HandshakeLimited:
    """A backend with limited concurrent handshakes. Set `handshake_slot` before the first call."""

    handshake_slot: HandshakeSlot

    def _acquire_slot(self, stack: ExitStack, route: Route, deadline: Deadline) -> None:
        """Hold a slot until `stack` exits. Raises SshError (SILENT) on timeout."""
        try:
            stack.enter_context(self.handshake_slot(route, deadline.remaining_s()))
        except TimeoutError as error:
            detail = f"timed out waiting for a handshake slot: {error}"
            raise SshError(UnreachableReason.SILENT, detail) from error
