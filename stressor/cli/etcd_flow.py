import json
import os
import shutil
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path

from stressor import wire
from stressor.cli.recover import Site
from stressor.cli.recover_flow import narrate
from stressor.cli.wiring_etcd import diagnoser, reach
from stressor.core.ladder import Refusal
from stressor.core.member import ClusterState, MemberFacts
from stressor.core.upkeep import giver
from stressor.engine.snapshot import Snapshot, Taker, refuse_taken
from stressor.engine.snapshot_notes import folder_of, note
from stressor.errors import ExitCode, Refused
from stressor.lifeline import get_state_dir
from stressor.report import diagnosis as diagnosed
from stressor.report.etcd import head, status_json, status_text, wrapped

TELL_S = 5.0


def status(site: Site, as_json: bool) -> ExitCode:
    """Diagnose all members and print the state of their databases."""
    narrate(f"ETCD      {site.cluster}  {len(site.hosts)} hosts over SSH, read-only")
    found, facts = diagnoser(False).diagnose(site.hosts)
    say = status_json if as_json else status_text
    sys.stdout.write(say(found, facts, _known_as(site)))
    return diagnosed.exit_code(found)


def snapshot(site: Site, out: Path | None, as_json: bool) -> ExitCode:
    """Take a snapshot and print its path. Raises Refused and NoSnapshot."""
    if out is not None:
        refuse_taken(out)
    narrate(f"SNAPSHOT  {site.cluster}  {len(site.hosts)} hosts over SSH, API not used")
    found, facts = diagnoser(False).diagnose(site.hosts)
    own = giver(facts, found)
    if isinstance(own, Refusal):
        raise Refused("\n".join(("REFUSED: no member to take a snapshot from", *own.reasons)))
    if found.cluster is not ClusterState.HEALTHY:
        narrate(f"NOTE      the cluster is {found.cluster}: other members may have newer writes")
    if site.loaded:
        narrate("NOTE      a run may be loading the cluster; reading the whole db adds to that load")
    narrate(f"from      {own.host}")
    notes = folder_of(get_state_dir(os.environ), site.cluster)
    try:
        taken = _taken(site, own, out or _own_place(notes))
    except KeyboardInterrupt:
        narrate("interrupted: no snapshot was saved")
        return ExitCode.INTERRUPTED
    try:
        note(notes, taken)
    except OSError as error:
        narrate(f"NOTE      preflight will not find this snapshot: cannot write {notes}: {error.strerror}")
    document = {**head("taken and verified", 0, "", _known_as(site)), **wire.to_dict(taken)}
    sys.stdout.write(f"{json.dumps(document, indent=2)}\n" if as_json else _text(taken))
    return ExitCode.PASS


def _taken(site: Site, own: MemberFacts, path: Path) -> Snapshot:
    taker = Taker(
        reach,
        Progress().tell,
        shutil.which("etcdutl"),
    )
    host = next(one for one in site.hosts if one.name == own.host)
    return taker.take(host, own, path.absolute())


def _own_place(folder: Path) -> Path:
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    return folder / time.strftime("%Y%m%dT%H%M%SZ.db", time.gmtime())


def _known_as(site: Site) -> str | None:
    """Return the name for `--cluster`, or None if the hosts were given with `--host`."""
    return site.cluster if "--cluster" in site.aim else None


def _text(taken: Snapshot) -> str:
    by = "checksum matches" if taken.keys is None else "checksum matches, etcdutl can read it"
    exact = "" if taken.keys is not None else " or later"
    keys = "" if taken.keys is None else f", {taken.keys} keys with their history"
    lines = [
        taken.path,
        *wrapped("    ", f"{taken.size_bytes} bytes, revision {taken.revision}{exact}{keys}"),
        *wrapped("    ", f"sha256 of the db: {taken.sha256}"),
        *wrapped("VERDICT ", f"taken from {taken.host} and verified: {by}"),
        *wrapped("        ", "the file contains every Secret of the cluster: store it securely"),
    ]
    return "\n".join(lines) + "\n"


@dataclass(slots=True)
class Progress:
    """Prints download progress at most once per PROGRESS_INTERVAL_S."""

    _last_s: float = field(default_factory=time.monotonic)

    def tell(self, done: int, total: int) -> None:
        if time.monotonic() - self._last_s >= TELL_S:
            self._last_s = time.monotonic()
            narrate(f"          {done / 2**20:.0f} of {total / 2**20:.0f} MiB")
