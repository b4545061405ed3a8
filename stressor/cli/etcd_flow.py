import json
import os
import shutil
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path

from stressor import wire
from stressor.cli.recover import EtcdTarget
from stressor.cli.recover_flow import print_progress
from stressor.cli.wiring_etcd import connect_host, create_diagnoser
from stressor.core.ladder import RecoveryRefusal
from stressor.core.member import ClusterState, MemberFacts
from stressor.core.upkeep import choose_snapshot_source
from stressor.engine.snapshot import EtcdSnapshot, SnapshotDownloader, require_unused_path
from stressor.engine.snapshot_notes import get_snapshot_dir, record_snapshot
from stressor.errors import ExitCode, Refused
from stressor.report import diagnosis as diagnosed
from stressor.report.etcd import build_json_header, render_status_json, render_status_text, wrap_line
from stressor.state.lifeline import get_state_dir

PROGRESS_INTERVAL_S = 5.0


def show_status(target: EtcdTarget, as_json: bool) -> ExitCode:
    """Diagnose all members and print the state of their databases."""
    print_progress(f"ETCD      {target.cluster}  {len(target.hosts)} hosts over SSH, read-only")
    diagnosis, facts = create_diagnoser(False).diagnose(target.hosts)
    render = render_status_json if as_json else render_status_text
    sys.stdout.write(render(diagnosis, facts, _get_cluster_name(target)))
    return diagnosed.get_diagnosis_exit_code(diagnosis)


def save_snapshot(target: EtcdTarget, out: Path | None, as_json: bool) -> ExitCode:
    """Take a snapshot and print its path. Raises Refused and NoSnapshot."""
    if out is not None:
        require_unused_path(out)
    print_progress(f"SNAPSHOT  {target.cluster}  {len(target.hosts)} hosts over SSH, API not used")
    diagnosis, facts = create_diagnoser(False).diagnose(target.hosts)
    source = choose_snapshot_source(facts, diagnosis)
    if isinstance(source, RecoveryRefusal):
        raise Refused("\n".join(("REFUSED: no member to take a snapshot from", *source.reasons)))
    if diagnosis.cluster is not ClusterState.HEALTHY:
        print_progress(f"NOTE      the cluster is {diagnosis.cluster}: other members may have newer writes")
    if target.may_have_load:
        print_progress("NOTE      a run may be loading the cluster; reading the whole db adds to that load")
    print_progress(f"from      {source.host}")
    records_dir = get_snapshot_dir(get_state_dir(os.environ), target.cluster)
    try:
        saved = _download_snapshot(target, source, out or _create_default_path(records_dir))
    except KeyboardInterrupt:
        print_progress("interrupted: no snapshot was saved")
        return ExitCode.INTERRUPTED
    try:
        record_snapshot(records_dir, saved)
    except OSError as error:
        print_progress(f"NOTE      preflight will not find this snapshot: cannot write {records_dir}: {error.strerror}")
    document = {**build_json_header("taken and verified", 0, "", _get_cluster_name(target)), **wire.to_dict(saved)}
    sys.stdout.write(f"{json.dumps(document, indent=2)}\n" if as_json else _render_snapshot(saved))
    return ExitCode.PASS


def _download_snapshot(target: EtcdTarget, source: MemberFacts, path: Path) -> EtcdSnapshot:
    downloader = SnapshotDownloader(connect_host, SnapshotProgress().report_progress, shutil.which("etcdutl"))
    host = next(candidate for candidate in target.hosts if candidate.name == source.host)
    return downloader.download_snapshot(host, source, path.absolute())


def _create_default_path(folder: Path) -> Path:
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    return folder / time.strftime("%Y%m%dT%H%M%SZ.db", time.gmtime())


def _get_cluster_name(target: EtcdTarget) -> str | None:
    """Return the name for `--cluster`, or None if the hosts were given with `--host`."""
    return target.cluster if "--cluster" in target.cli_args else None


def _render_snapshot(saved: EtcdSnapshot) -> str:
    verification = "checksum matches" if saved.keys is None else "checksum matches, etcdutl can read it"
    exact = "" if saved.keys is not None else " or later"
    keys = "" if saved.keys is None else f", {saved.keys} keys with their history"
    lines = [
        saved.path,
        *wrap_line("    ", f"{saved.size_bytes} bytes, revision {saved.revision}{exact}{keys}"),
        *wrap_line("    ", f"sha256 of the db: {saved.sha256}"),
        *wrap_line("VERDICT ", f"taken from {saved.host} and verified: {verification}"),
        *wrap_line("        ", "the file contains every Secret of the cluster: store it securely"),
    ]
    return "\n".join(lines) + "\n"


@dataclass(slots=True)
class SnapshotProgress:
    """Prints download progress at most once per PROGRESS_INTERVAL_S."""

    _last_s: float = field(default_factory=time.monotonic)

    def report_progress(self, done: int, total: int) -> None:
        if time.monotonic() - self._last_s >= PROGRESS_INTERVAL_S:
            self._last_s = time.monotonic()
            print_progress(f"          {done / 2**20:.0f} of {total / 2**20:.0f} MiB")
