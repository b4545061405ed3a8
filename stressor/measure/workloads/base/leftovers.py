"""Find what ended pods have left on a node: shims, pod cgroups, and mounts such as network namespaces. No I/O.

A plain count would rise whenever other teams start pods. So each is matched by its ID with the pods that still run.
"""

import re
from collections.abc import Iterator, Mapping, Set
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.base import wire
from stressor.base.common.codes import Code
from stressor.base.common.framing import ScriptFacts
from stressor.base.common.results import Finding, Measurement
from stressor.base.common.soak_results import MAX_START_SPREAD_S
from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base.analysis import StepEvidence

LEFTOVERS_TOPIC = "soak_leftovers"
MAX_SEARCHED_NODES = 3
"""Of a churn's nodes, the first. A search takes a login, and a node needs many pods to show a trend."""
MIN_AGE_S = 70.0
"""A kubelet collects ended containers and sandboxes once a minute."""
MIN_HOLD_S = 180.0
"""In a shorter soak, too few leftovers reach that age to show growth."""
ADVISED_HOLD_S = MIN_HOLD_S + MAX_START_SPREAD_S
"""The measured hold starts with the last node's load, so it is shorter than the planned one."""
MIN_READINGS = 4
"""The first two always count 0: one is the baseline, and at the other nothing is old enough."""
MIN_LEAKED_COUNT = 5
"""Our own choice. A few may belong to another team's pod that is stuck."""
LEFTOVERS_SCRIPT = r"""
grep -sHE -m1 'pod[0-9a-f]{8}|[0-9a-f]{64}' /proc/[0-9]*/cgroup </dev/null | sed 's/^/member=/'
shims=$(grep -lsx -e containerd-shim -e conmon /proc/[0-9]*/comm </dev/null | sed 's/comm$/cmdline/')
for shim in $shims; do echo "shim=$shim"; done
grep -asoHE '[0-9a-f]{64}' $shims </dev/null | sed 's/^/shim_id=/'
pod='*pod[0-9a-f][0-9a-f][0-9a-f][0-9a-f]????*'
find /sys/fs/cgroup -maxdepth 5 -type d -name "$pod" -prune -print 2>/dev/null | sed 's|.*/|cgroup=|'
tables=$(grep -lsx kubelet /proc/[0-9]*/comm </dev/null | sed 's/comm$/mountinfo/')
mounts=$(cut -d' ' -f4,5 /proc/1/mountinfo $tables 2>/dev/null | sort -u)
printf '%s\n' "$mounts" | cut -d' ' -f2 | grep -E '/pods/|[0-9a-f]{64}' | sed 's/^/mount=/'
printf '%s\n' "$mounts" | sed -n 's/^net:/netns=net:/p'
ls -l /proc/[0-9]*/ns/net 2>/dev/null | sed -n 's/.* net:/used_netns=net:/p' | sort -u
"""
"""The pattern for a pod needs hex digits, or `find` stops at systemd's `kubepods-burstable.slice`. The kubelet's mounts
are read too, because OpenShift's `kubens.service` hides them from PID 1."""
_UID = r"([0-9a-f]{8}(?:[-_]?[0-9a-f]{4}){3}[-_]?[0-9a-f]{12})"
_POD_CGROUP, _POD_MOUNT = re.compile(f"pod{_UID}"), re.compile(f"/pods/{_UID}/")
_CONTAINER_ID = re.compile(r"[0-9a-f]{64}")
_CONTAINER_MOUNT = re.compile(r"/(?:k8s\.io|sandboxes)/([0-9a-f]{64})")
"""Only containerd's. CRI-O mounts folders of live sandboxes that have no process."""
_PID = re.compile(r"/proc/(\d+)/")


class LeftoverKind(StrEnum):
    SHIMS = "shims"
    CGROUPS = "pod_cgroups"
    MOUNTS = "mounts"


Leftover = tuple[LeftoverKind, str]
"""A kind, and a pid, a cgroup's name or a mount point."""


@wire.names()
@dataclass(frozen=True, slots=True)
class LeftoverCount:
    """How many of one kind have appeared on `host` during the soak and stayed. `example` is the oldest."""

    host: str
    kind: LeftoverKind
    count: int
    example: str


def parse_leftovers(facts: ScriptFacts, ended_uids: Set[str]) -> set[Leftover] | None:
    """Return None if the host shows no pod's process, or no process's namespace: all would then seem left over (I4).

    The pods with `ended_uids` are known to have ended, even if they have left a process that makes them look alive.
    """
    mounts = facts.get_all("mount")
    if not facts.get_all("member") or (facts.get_all("netns") and not facts.get_all("used_netns")):
        return None
    ended_uids = set(map(_remove_separators, ended_uids))
    live_ids = _find_live_ids(facts, ended_uids)
    leftovers: set[Leftover] = set()
    working_shims = {_parse_pid(line) for line in facts.get_all("shim_id") if line.rpartition(":")[2] in live_ids}
    for pid in set(map(_parse_pid, facts.get_all("shim"))) - working_shims:
        leftovers.add((LeftoverKind.SHIMS, f"pid {pid}"))
    # Another team's pod that waits for a Secret has a cgroup and volumes without a process too. So only ours count.
    for name in facts.get_all("cgroup"):
        if _find_id(_POD_CGROUP, name) in ended_uids:
            leftovers.add((LeftoverKind.CGROUPS, name))
    for path in mounts:
        container = _find_id(_CONTAINER_MOUNT, path)
        if _find_id(_POD_MOUNT, path) in ended_uids or (container and container not in live_ids):
            leftovers.add((LeftoverKind.MOUNTS, path))
    for path in _find_unused_namespaces(facts, ended_uids):
        leftovers.add((LeftoverKind.MOUNTS, f"the network namespace {path}"))
    return leftovers


def _find_unused_namespaces(facts: ScriptFacts, ended_uids: Set[str]) -> list[str]:
    """Return the mount points of the network namespaces that have no process.

    CRI-O runs no pause process, so a pod that waits for its image has such a namespace too. Its name does not tell the
    pod, so one is left out for each other pod that has volumes and no process.
    """
    used = set(facts.get_all("used_netns"))
    paths: dict[str, str] = {}
    for line in facts.get_all("netns"):
        namespace, _, path = line.partition(" ")
        if namespace not in used:
            paths.setdefault(namespace, path)
    with_volumes = {_find_id(_POD_MOUNT, path) for path in facts.get_all("mount")}
    with_processes = {_find_id(_POD_CGROUP, line) for line in facts.get_all("member")}
    waiting = with_volumes - with_processes - {"", *ended_uids}
    return list(paths.values())[len(waiting) :]


def find_shown_uids(facts: ScriptFacts, uids: Set[str]) -> set[str]:
    """Return those of `uids` that still have a process, a cgroup or a volume on the host."""
    shown = {_find_id(_POD_CGROUP, line) for line in (*facts.get_all("member"), *facts.get_all("cgroup"))}
    shown |= {_find_id(_POD_MOUNT, path) for path in facts.get_all("mount")}
    return {uid for uid in uids if _remove_separators(uid) in shown}


def _find_live_ids(facts: ScriptFacts, ended_uids: Set[str]) -> set[str]:
    """Return the IDs of the containers that have a process, except those of the churn's ended pods.

    A lone pause process is no leaked sandbox: another team's pod that waits for its image looks the same.
    """
    live_ids: set[str] = set()
    for line in facts.get_all("member"):
        # The cgroup of a conmon is named after its container, and must not show that the container still runs.
        if "-conmon-" not in line and _find_id(_POD_CGROUP, line) not in ended_uids:
            live_ids.update(_CONTAINER_ID.findall(line))
    return live_ids


def _parse_pid(line: str) -> str:
    return _find_id(_PID, line)


def _find_id(pattern: re.Pattern[str], text: str) -> str:
    match = pattern.search(text)
    return "" if match is None else _remove_separators(match[1])


def _remove_separators(uid: str) -> str:
    """systemd writes a UID with underscores, and a static pod's has no separators."""
    return uid.replace("-", "").replace("_", "")


@dataclass(slots=True)
class LeftoverTracker:
    """Follows one host. It keeps only what still exists, and leaves out what was there at the first reading."""

    host: str
    _earlier: set[Leftover] | None = field(default=None, init=False)
    _first_seen_s: Mapping[Leftover, float] = field(default_factory=dict, init=False)

    def count_leftovers(self, at_s: float, found: set[Leftover]) -> Iterator[LeftoverCount]:
        self._earlier = found if self._earlier is None else self._earlier & found
        self._first_seen_s = {item: self._first_seen_s.get(item, at_s) for item in found - self._earlier}
        by_age = sorted(self._first_seen_s, key=self._first_seen_s.__getitem__)
        lasting = [item for item in by_age if at_s - self._first_seen_s[item] >= MIN_AGE_S]
        for kind in LeftoverKind:
            names = [name for item_kind, name in lasting if item_kind is kind]
            yield LeftoverCount(self.host, kind, len(names), names[0] if names else "")


def _list_counts(step: StepEvidence, node: str, kind: LeftoverKind) -> list[LeftoverCount]:
    counts = step.decode_facts(LEFTOVERS_TOPIC, LeftoverCount)
    return [count for count in counts if count.host == node and count.kind is kind]


def _is_growing(counts: list[int]) -> bool:
    """Return whether it rose in each of the last two thirds, or sixths. One event rises once, and a leak goes on."""
    for span in (len(counts) // 3, len(counts) // 6):
        if span and counts[-1 - 2 * span] < counts[-1 - span] < counts[-1]:
            return counts[-1] >= MIN_LEAKED_COUNT
    return False


def report_leftovers(step: StepEvidence, node: str) -> Iterator[Finding]:
    """Report each kind that keeps growing, and the counts of all."""
    is_too_short = step.held is None or step.held.length_s < MIN_HOLD_S
    totals = []
    for kind in LeftoverKind:
        counts, title = _list_counts(step, node, kind), kind.replace("_", " ")
        if len(counts) < MIN_READINGS:
            # Only the missing readings are excused. Growth that a short soak did see still fails it (I12).
            if is_too_short:
                break
            if not step.stopped:
                readings = f"it was read {len(counts)} times (minimum {MIN_READINGS})"
                text = f"what ended pods left on {node} is unknown: {readings}"
                yield Finding(
                    Verdict.UNKNOWN, text, "run `stressor preflight`, or soak for longer", code="pod-leftovers-unknown"
                )
            return
        totals.append(f"{counts[-1].count} {title}")
        if _is_growing([entry.count for entry in counts]):
            text = f"ended pods keep leaving {title} on {node}: {counts[-1].count} so far, such as {counts[-1].example}"
            advice = "compare it with `crictl pods` on that node, and read the logs of its kubelet and runtime"
            yield Finding(Verdict.FAIL, text, advice, code=Code.POD_LEFTOVERS_GROWING)
    if is_too_short:
        text = f"the soak was too short to show what ended pods leave on {node}"
        yield Finding(Verdict.PASS, text, f"soak for at least {ADVISED_HOLD_S:g} s", code=Code.SOAK_TOO_SHORT)
        return
    text = f"left by ended pods on {node} for over {MIN_AGE_S:g} s: {', '.join(totals)}"
    yield Finding(Verdict.PASS, text, code="pod-leftovers")


def measure_leftovers(step: StepEvidence, node: str) -> Iterator[Measurement]:
    for kind in LeftoverKind:
        counts = _list_counts(step, node, kind)
        last = float(counts[-1].count) if counts else None
        yield Measurement(f"leftover_{kind}_count", last, f"the kernel of {node}", len(counts))
