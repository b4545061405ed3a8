"""The host script that reads the CPU time and memory of Kubernetes' own processes, and its parser."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire
from stressor.base.common.framing import ScriptFacts, build_script_query, parse_unsigned_int


class Program(StrEnum):
    """A part of Kubernetes whose cost is measured. The value is part of its measurements' names."""

    KUBELET = "kubelet"
    RUNTIME = "runtime"
    API_SERVER = "apiserver"
    ETCD = "etcd"
    SCHEDULER = "scheduler"
    CONTROLLER_MANAGER = "controller_manager"


_K3S_SERVER = frozenset({Program.KUBELET, Program.API_SERVER, Program.ETCD})
PROGRAMS_BY_PROCESS: Mapping[str, frozenset[Program]] = {
    "kubelet": frozenset({Program.KUBELET}),
    "containerd": frozenset({Program.RUNTIME}),
    "crio": frozenset({Program.RUNTIME}),
    "dockerd": frozenset({Program.RUNTIME}),
    "cri-dockerd": frozenset({Program.RUNTIME}),
    "kube-apiserver": frozenset({Program.API_SERVER}),
    "etcd": frozenset({Program.ETCD}),
    "kube-scheduler": frozenset({Program.SCHEDULER}),
    "kube-controller": frozenset({Program.CONTROLLER_MANAGER}),
    "k3s": _K3S_SERVER,
    "k3s-server": _K3S_SERVER,
    "k3s-agent": frozenset({Program.KUBELET}),
    "kubelite": frozenset({Program.KUBELET, Program.API_SERVER}),
}
"""By the name in /proc/PID/comm. Matching by name is safe, because nothing is killed."""
COMBINED_PROCESSES = frozenset({"k3s", "k3s-server", "k3s-agent", "kubelite"})
"""Each of these runs several components of Kubernetes. kubelite is MicroK8s."""
_K3S_CHILD = "exe"
"""With its option `log`, k3s only copies the log. It starts the real process from /proc/self/exe."""
_NODE_PROGRAMS = frozenset({Program.KUBELET, Program.RUNTIME})
_TICKS_PER_S = 100
"""USER_HZ, the unit of the times in /proc/PID/stat."""
_UPTIME_SCRIPT = """\
sed 's/ .*//; s/^/uptime=/' /proc/uptime </dev/null
"""
PROCESSES_SCRIPT = """\
for comm in $(grep -lsxF "$@" /proc/[0-9]*/comm </dev/null); do
    folder=${comm%/comm} memory= depth=1
    read -r stat <"$folder/stat" || continue
    case $stat in
    *'(etcd)'*) tr '\\0' '\\n' <"$folder/cmdline" | sed -n 2p | grep -qxE 'grpc-proxy|gateway' && continue ;;
    *'(kube-controller)'*) grep -q kube-controller-manager "$folder/cmdline" || continue ;;
    esac
    while read -r key first others; do
        case $key in
        RssAnon:) memory=$first ;;
        NSpid:) [ -z "$others" ] || depth=2 ;;
        esac
    done <"$folder/status" || continue
    echo "process=${memory:--} $depth $stat"
done 2>/dev/null
"""
"""OpenShift runs `etcd grpc-proxy` beside each member. The kernel cuts a name to 15 characters, so only the command
line tells the controller manager from Calico's kube-controllers."""
PROCESSES_ARGS = tuple(word for name in (*PROGRAMS_BY_PROCESS, _K3S_CHILD) for word in ("-e", name))
_FIRST_FIELD_AFTER_NAME, _USER_FIELD, _SYSTEM_FIELD, _START_FIELD = 3, 14, 15, 22
"""The numbers of the fields of /proc/PID/stat, in proc(5)."""


@wire.names()
@dataclass(frozen=True, slots=True)
class ProcessCounters:
    """One process. `memory_bytes` leaves out mapped files, because the kernel drops and reloads those at will."""

    name: str
    pid: int
    start_ticks: int
    cpu_s: float
    memory_bytes: int | None

    @property
    def identity(self) -> tuple[int, int]:
        return self.pid, self.start_ticks


@wire.names()
@dataclass(frozen=True, slots=True)
class HostCounters:
    """The processes of one host, `uptime_s` after its boot."""

    uptime_s: float
    processes: tuple[ProcessCounters, ...]

    def list_processes(self, program: Program) -> list[ProcessCounters]:
        return [process for process in self.processes if program in PROGRAMS_BY_PROCESS.get(process.name, ())]


def parse_counter_facts(facts: ScriptFacts) -> HostCounters | None:
    """Return None if the output is incomplete or malformed: a process that is left out would lower a sum (I4)."""
    try:
        uptime_s = float(facts.get_last("uptime") or "")
        lines = [line.split() for line in facts.get_all("process")]
        names_by_pid = {words[2]: words[3].strip("()") for words in lines}
        log_copiers = {words[5] for words in lines if _is_k3s_child(words, names_by_pid)}
        processes = [_parse_process(words, names_by_pid) for words in lines if words[2] not in log_copiers]
    except ValueError, IndexError, KeyError:
        return None
    if not 0 <= uptime_s < math.inf:
        return None
    return HostCounters(uptime_s, tuple(process for process in processes if process is not None))


COUNTERS_QUERY = build_script_query(
    "process-counters", _UPTIME_SCRIPT + PROCESSES_SCRIPT, *PROCESSES_ARGS, parse=parse_counter_facts
)


def _is_k3s_child(words: Sequence[str], names_by_pid: Mapping[str, str]) -> bool:
    _, _, _, name, _, parent, *_ = words
    return name.strip("()") == _K3S_CHILD and names_by_pid.get(parent, "").startswith("k3s")


def _parse_process(words: Sequence[str], names_by_pid: Mapping[str, str]) -> ProcessCounters | None:
    """Return None for a process that is not the host's own. Raises ValueError, IndexError or KeyError."""
    memory, depth, pid, name, *fields = words
    state, parent = fields[:2]
    name = name.strip("()")
    # Until a child has started its own program, it has its parent's name, and would look like a restart.
    if names_by_pid.get(parent) == name:
        return None
    if _is_k3s_child(words, names_by_pid):
        name = names_by_pid[parent]
    elif name == _K3S_CHILD:
        return None
    # A pod may run a runtime or a kubelet of its own, as CI runners do. The node's are in the host's PID namespace.
    is_in_pod = depth != "1" and bool(PROGRAMS_BY_PROCESS[name] & _NODE_PROGRAMS)
    if is_in_pod or state == "Z":
        return None
    user, system, start = (
        parse_unsigned_int(fields[number - _FIRST_FIELD_AFTER_NAME])
        for number in (_USER_FIELD, _SYSTEM_FIELD, _START_FIELD)
    )
    if user is None or system is None or start is None:
        raise ValueError(f"process {pid} has invalid ticks")
    memory_kib = parse_unsigned_int(memory)
    memory_bytes = None if memory_kib is None else 1024 * memory_kib
    return ProcessCounters(name, int(pid), start, (user + system) / _TICKS_PER_S, memory_bytes)
