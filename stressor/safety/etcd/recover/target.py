"""The cluster that a recovery acts on, and the commands that it starts."""

import os
import sys
import time
from dataclasses import dataclass, replace

from stressor.access.state.protection import refuse_protected
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import RECOVERY_KILL_REASON
from stressor.safety.etcd.recover.model import RecoveryOptions

ABORT_COMMAND = (sys.executable, "-m", "stressor", "abort", "--reason", RECOVERY_KILL_REASON)


@dataclass(frozen=True, slots=True)
class EtcdTarget:
    """All members of one etcd cluster.

    `cli_args` selects them on a command line. `may_have_load` is True if a run may be loading the cluster.
    `control_plane_hosts` is empty if they are not known, and so is `other_hosts`: the nodes that run no member.
    """

    cluster: str
    hosts: tuple[Host, ...]
    cli_args: tuple[str, ...]
    may_have_load: bool = False
    control_plane_hosts: tuple[str, ...] = ()
    other_hosts: tuple[Host, ...] = ()
    cluster_uid: str | None = None

    @property
    def named_inventory(self) -> str | None:
        """The value of `--inventory`, if that selected the cluster."""
        if "--inventory" not in self.cli_args:
            return None
        return self.cli_args[self.cli_args.index("--inventory") + 1]

    def create_options(self) -> RecoveryOptions:
        """Return default options for this cluster, with a new recovery id."""
        abort = (*ABORT_COMMAND, *self.cli_args) if self.may_have_load else ()
        recovery_id = create_recovery_id(time.time(), os.urandom(3))
        return RecoveryOptions(self.cluster, recovery_id, target_args=self.cli_args, abort=abort)

    def create_recovery_options(self) -> RecoveryOptions:
        """Return options whose R0 aborts all runs. That this machine knows no run does not mean that there is none."""
        return replace(
            self.create_options(),
            abort=(*ABORT_COMMAND, *self.cli_args),
            is_abort_precaution=not self.may_have_load,
            control_plane_hosts=self.control_plane_hosts,
        )

    def authorize_change(self, confirm: str | None) -> None:
        """Raise ConfigError if `confirm` names another cluster, and Refused if this one is protected."""
        if confirm not in (None, self.cluster):
            raise ConfigError((f"--confirm {confirm} does not match the cluster name, {self.cluster}",))
        refuse_protected(self.cluster, self.hosts)


def create_recovery_id(unix_s: float, random_bytes: bytes) -> str:
    """Return a recovery id. `random_bytes` separates recoveries that two machines start in the same second."""
    return f"r{unix_s:.0f}-{random_bytes.hex()}"
