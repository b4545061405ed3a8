"""Reserve a follow-up run on the hosts, so that an abort between two runs stops the second.

The hosts are all that a run shares with an abort on another machine. Before the first run starts, they get the
directory of its follow-up run. An abort writes a tombstone there, and a guard neither arms nor keeps running on a
tombstone. A missing or unreadable reservation counts as cancelled (I11).
"""

import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from stressor.access.ssh.base import Remote
from stressor.access.ssh.connect import connect_with_fallback
from stressor.access.ssh.query import get_value, query_host, run_on_hosts
from stressor.base.common.framing import HostQuery
from stressor.base.common.text import format_name_list
from stressor.base.errors import Refused
from stressor.base.model.hosts import Host
from stressor.safety.cluster.lock import HOST_DEADLINE_S, MAX_PARALLEL_HOSTS
from stressor.safety.guard.script import STATE_DIR

# A kill of all runs writes a tombstone beside every guard.pid, also in releases that do not know reservations.
_SCRIPT = """\
action=$1 base=$2 dir=$2/$3 previous=$4
umask 077
case $action in
create)
    mkdir -p "$dir" && [ ! -L "$base" ] && [ ! -L "$dir" ] && [ -O "$base" ] && [ ! -e "$dir/armed" ] &&
        echo >"$dir/guard.pid" && echo "$previous" >"$dir/follows" && echo reservation=created
    ;;
verify)
    if [ -e "$dir/tombstone" ]; then
        echo reservation=aborted
    elif [ -e "$dir/guard.pid" ] && [ ! -e "$dir/armed" ] && [ "$(cat "$dir/follows")" = "$previous" ]; then
        echo reservation=valid
    fi
    ;;
release)
    [ -e "$dir/armed" ] || [ ! -e "$dir/follows" ] || rm -rf -- "$dir"
    ;;
esac
"""


def derive_follow_up_name(run: str) -> str:
    """Return the ID of the run that follows `run`. It is derived, so that every process finds it without a record."""
    return f"r{hashlib.sha256(run.encode()).hexdigest()[:6]}"


@dataclass(frozen=True, slots=True)
class Reservation:
    """The reservation, on `hosts`, of the run that follows `previous_run`."""

    previous_run: str
    hosts: Sequence[Host]
    connect: Callable[[Host], Remote] = connect_with_fallback
    state_dir: str = STATE_DIR

    def create(self) -> None:
        """Create it on every host. Raises Refused if a host does not confirm that."""
        if failed := [name for name, state in self._apply("create").items() if state != "created"]:
            self.release()
            raise Refused(
                f"REFUSED: could not reserve the follow-up run in {self.state_dir} on {format_name_list(failed)}, "
                "so an abort between the runs could be missed. Nothing was started. Run `stressor preflight`.",
                code="follow-up-not-reserved",
            )

    def verify(self) -> None:
        """Raise Refused unless every host shows that no abort has arrived since `create`."""
        states = self._apply("verify")
        if aborted := [name for name, state in states.items() if state == "aborted"]:
            raise Refused(
                f"REFUSED: an abort reached {format_name_list(aborted)} after run {self.previous_run} started. "
                "Its follow-up run was not started.",
                code="follow-up-aborted",
            )
        if unknown := [name for name, state in states.items() if state != "valid"]:
            raise Refused(
                f"REFUSED: the reservation on {format_name_list(unknown)} is missing or unreadable, so an abort after "
                f"run {self.previous_run} cannot be ruled out. Its follow-up run was not started.",
                code="follow-up-unverified",
            )

    def release(self) -> None:
        """Remove it, unless the run has armed there. One that remains starts nothing and blocks nothing."""
        self._apply("release")

    def _apply(self, action: str) -> dict[str, str]:
        """Return the state that each host reports; "" if it reports none."""
        args = (action, self.state_dir, derive_follow_up_name(self.previous_run), self.previous_run)
        query = HostQuery(("sh", "-c", _SCRIPT, "stressor-reservation", *args), _parse_state)

        def read_state(host: Host) -> str:
            if not host.routes:
                return ""
            return get_value(query_host(self.connect, host, query, HOST_DEADLINE_S)) or ""

        try:
            return run_on_hosts(read_state, self.hosts, MAX_PARALLEL_HOSTS)
        except RuntimeError:
            # No thread could be started. That must not replace the exit code of a run that has ended.
            return {host.name: "" for host in self.hosts}


def _parse_state(output: str) -> str | None:
    return next((line.partition("=")[2] for line in output.splitlines() if line.startswith("reservation=")), None)
