"""`preflight --replace-cluster`: give a name to a rebuilt cluster, and archive the files of the previous one."""

import tempfile
import time
from pathlib import Path

from stressor.access.state.discovered_members import get_members_path
from stressor.access.state.known_clusters import get_uid_path, read_stored_uid
from stressor.access.state.lifeline import (
    CLOCK_SLACK_S,
    Lifeline,
    get_lifeline_path,
    lock_lifeline,
    read_or_create_lifeline,
)
from stressor.base.errors import ConfigError, Refused
from stressor.base.model.hosts import Inventory
from stressor.safety.abort.shell_script import get_abort_script_path
from stressor.safety.cluster.checks import check_cluster_uid
from stressor.safety.cluster.identity import ClusterIdentity, WrongCluster, fetch_reported_cluster
from stressor.safety.etcd.maintenance.snapshot import get_snapshot_dir


def replace_stored_cluster(state_dir: Path, inventory: Inventory, now_unix_s: float) -> Path | None:
    """Archive another cluster's files under the inventory's name. Raises Refused or ConfigError.

    Returns the archive, which is a state directory itself, or None if the name belongs to no other cluster.
    """
    reported = fetch_reported_cluster(inventory)
    if reported is not None and inventory.cluster_uid not in (None, reported.uid):
        # A mistyped pin must not displace the files of a cluster that still exists.
        raise WrongCluster(check_cluster_uid(reported.uid, inventory.cluster_uid)[0])
    with lock_lifeline(state_dir, inventory.cluster):
        if not _is_other_cluster_stored(state_dir, ClusterIdentity(inventory, reported)):
            return None
        _refuse_active_runs(read_or_create_lifeline(state_dir, inventory.cluster), now_unix_s)
        try:
            return _archive_files(state_dir, inventory.cluster, now_unix_s)
        except OSError as error:
            problem = f"{error.filename}: cannot be archived: {error.strerror}. Fix that, then repeat the command."
            raise ConfigError((problem,)) from error


def _is_other_cluster_stored(state_dir: Path, identity: ClusterIdentity) -> bool:
    try:
        identity.claim_lifeline(state_dir)
    except WrongCluster:
        return True
    stored_uid = read_stored_uid(state_dir, identity.inventory)
    return identity.reported is not None and stored_uid not in (None, identity.reported.uid)


def _refuse_active_runs(stored: Lifeline, now_unix_s: float) -> None:
    """While a run may have load, a plain abort must keep finding its hosts."""
    for entry in stored.open_runs:
        remaining_s = entry.deadline_unix_s + CLOCK_SLACK_S - now_unix_s
        if remaining_s > 0:
            raise Refused(
                f"REFUSED: run {entry.run} may have load on the previous cluster for another {remaining_s:.0f} s\n"
                f"  Stop it with: stressor abort --cluster {stored.cluster}\n"
                "  If its hosts are gone, wait, or set a new stressor_cluster in the inventory.",
                code="replaced-cluster-has-open-run",
            )


def _archive_files(state_dir: Path, cluster: str, now_unix_s: float) -> Path:
    archives = state_dir / "replaced"
    archives.mkdir(mode=0o700, exist_ok=True)
    date = time.strftime("%Y%m%d", time.gmtime(now_unix_s))
    archive = Path(tempfile.mkdtemp(prefix=f"{cluster}-{date}-", dir=archives))
    # A snapshot of the previous cluster must not count as a backup of the new one. Only the records move.
    snapshot_records = get_snapshot_dir(state_dir, cluster).glob("*.json")
    # The files with the UID move last, so that the name stays refused after an interruption.
    paths = (
        *snapshot_records,
        state_dir / "recover" / cluster,
        get_members_path(state_dir, cluster),
        get_abort_script_path(state_dir, cluster),
        get_lifeline_path(state_dir, cluster),
        get_uid_path(state_dir, cluster),
    )
    for path in paths:
        if path.exists():
            destination = archive / path.relative_to(state_dir)
            destination.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            path.rename(destination)
    return archive
