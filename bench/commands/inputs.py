"""Invented inputs of a given size. Each writer fills a folder, which is a command's home and working directory."""

import base64
import json
import random
from dataclasses import replace
from ipaddress import IPv4Address
from pathlib import Path

import yaml

from bench.changepoint.reading import write_runs
from stressor.access.state.lifeline import get_journal_path
from stressor.base.objective.windows import WINDOW_S
from stressor.engine.journal.sections import add_summary_trailer, is_checkpoint
from stressor.engine.journal.writer import dump_line
from stressor.track.history.model import StoredProfile
from stressor.track.history.store import open_store
from tests.scale.controller_cost import measure_cost
from tests.support.journals import HEADER
from tests.support.pprof_builder import build_profile_bytes
from tests.support.pprof_fixtures import draw_kubelet_shares
from tests.support.simulated_nights import build_night, simulate_values

STATE, OUTPUT = "state", "out"
"""Folders inside an input. The second is removed before each command."""
_SIMULATED_S, _REPEATED_S = 5 * 3600, 1800
"""To simulate 80 hours would take ten minutes, so a soak repeats the last half hour of its first five."""
_FIRST_ADDRESS = IPv4Address("198.18.0.1")
"""RFC 2544 reserves this range for benchmarks. No command here contacts a host."""
_SSH_CONFIG = """\
Host node*1 198.18.1.*
  User ops
Match user ops
  IdentitiesOnly yes
Host *
  ControlPath ~/.ssh/%C
"""


def write_hosts(folder: Path, count: int) -> None:
    """Write an Ansible inventory, the same as stressor's, an ssh_config and each host's key."""
    rng = random.Random(0)
    hosts, known_hosts = [], []
    for index in range(count):
        address = str(_FIRST_ADDRESS + index)
        hosts.append((f"node{index}", {"ansible_host": address}))
        key = base64.b64encode(b"\0\0\0\x0bssh-ed25519\0\0\0\x20" + rng.randbytes(32)).decode()
        known_hosts.append(f"{address} ssh-ed25519 {key}\n")
    (folder / ".ssh").mkdir()
    (folder / ".ssh" / "known_hosts").write_text("".join(known_hosts))
    (folder / ".ssh" / "config").write_text(_SSH_CONFIG)
    (folder / ".ssh" / "config").chmod(0o600)
    control_plane, workers = {"hosts": dict(hosts[:3])}, {"hosts": dict(hosts[3:])}
    kubespray = {"children": {"kube_control_plane": control_plane, "kube_node": workers}}
    (folder / "hosts.yaml").write_text(yaml.safe_dump({"all": kubespray}))
    variables = {"stressor_cluster": "bench", "stressor_ssh_config": "default", "stressor_bystanders_none": "invented"}
    for _, host in hosts[:3]:
        host["apiserver_url"] = f"https://{host['ansible_host']}:6443"
        host["etcd_metrics_url"] = "http://127.0.0.1:2381/metrics"
    groups = {"control_plane": control_plane, "workers": workers}
    (folder / "inventory.yaml").write_text(yaml.safe_dump({"all": {"vars": variables, "children": groups}}))


def write_soak(folder: Path, hours: int) -> None:
    """Write the journal of a finished soak of three hosts, in which one request in 2,000 failed."""
    path = get_journal_path(folder / STATE, HEADER.run)
    path.parent.mkdir(parents=True)
    measure_cost(3, _SIMULATED_S, path, has_probe=True, error_share=0.0005, planned_s=hours * 3600)
    lines = path.read_bytes().splitlines(keepends=True)
    section_starts = [index + 1 for index, line in enumerate(lines) if is_checkpoint(line)]
    start, end = section_starts[-1 - round(_REPEATED_S / WINDOW_S)], section_starts[-1]
    added_s = hours * 3600 - _SIMULATED_S
    with path.open("wb") as file:
        file.writelines(lines[:end])
        for delay_s in range(_REPEATED_S, added_s + 1, _REPEATED_S):
            file.writelines(_delay_line(line, delay_s) for line in lines[start:end])
        file.writelines(_delay_line(line, added_s) for line in lines[end:])


def _delay_line(line: bytes, delay_s: int) -> bytes:
    if not is_checkpoint(line):
        # The times in packed rows count from the line's own.
        time_s, rest = line.removeprefix(b'{"t":').split(b",", 1)
        return b'{"t":%.3f,%b' % (float(time_s) + delay_s, rest)
    record = json.loads(line)
    data = record["data"]
    data["acks"] = {host: at_s + delay_s for host, at_s in data["acks"].items()}
    for *_, groups in data["summary"]["series"]:
        for group in groups:
            group[0] += 1000 * delay_s
    for window in data["summary"]["probe"]:
        window[2:4] = (at_s + delay_s for at_s in window[2:4])
    checkpoint = dump_line({"t": record["t"] + delay_s, "kind": record["kind"], "data": data})
    return add_summary_trailer(checkpoint, record["step"], record["lines"])


def write_history(folder: Path, nights: int) -> None:
    """Write a history of healthy nights, with a kubelet profile in each phase."""
    profiles = [StoredProfile("kubelet", draw_kubelet_shares("1.32.3", 400, random.Random(seed))) for seed in range(11)]
    (folder / STATE).mkdir()
    with open_store(str(folder / STATE / "history.db")) as store:
        for day, values in enumerate(simulate_values(1, nights, 0.5)):
            night = build_night(day, values)
            phases = [replace(phase, profiles=(profiles[day % len(profiles)],)) for phase in night.phases]
            store.save_run(replace(night, phases=tuple(phases)))


def write_result_files(folder: Path, runs: int) -> None:
    write_runs(folder / "results", runs)


def write_profiles(folder: Path, stacks: int) -> None:
    """Write two CPU profiles, each with this many stacks of 12 out of 2,000 functions."""
    rng = random.Random(0)
    functions = [f"example.com/pkg.Function{index}" for index in range(2000)]
    paths = [tuple(rng.sample(functions, 12)) for _ in range(stacks)]
    for name in ("before.pb.gz", "after.pb.gz"):
        (folder / name).write_bytes(build_profile_bytes({path: rng.randint(1, 3) for path in paths}))


def write_crossover(folder: Path, hosts: int) -> None:
    rng = random.Random(0)
    lines = ["host,period,treatment,value"]
    for host in range(hosts):
        for period in (1, 2):
            lines.append(f"node{host},{period},psi={(host + period) % 2},{rng.gauss(100, 5):.2f}")
    (folder / "measurements.csv").write_text("\n".join(lines) + "\n")


def write_nothing(folder: Path, size: int) -> None:
    """For the commands without an input that grows."""
