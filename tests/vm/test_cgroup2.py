"""The guard on a host with cgroup v2, all controllers and capabilities, and a real systemd."""

import time
from collections.abc import Callable

import pytest

from stressor.base.model.outcomes import HostState
from stressor.safety.guard.protocol import ProofLine, parse_kill_output
from stressor.safety.guard.script import GuardShell, build_guard_command, build_kill_command
from tests.safety.guard.trees import new_run_id
from tests.vm.guest import Guest, LineProcess, Load

pytestmark = [
    pytest.mark.vm,
    pytest.mark.evidence,
    pytest.mark.timeout(300),
    # The machine is one of the lab's processes, which outlive what starts them.
    pytest.mark.filterwarnings("ignore:subprocess .* is still running:ResourceWarning"),
]

TREE = "for i in $(seq 50); do sleep 180 & done; wait"
WRITER = """
exec fio --name=held --filename=/var/tmp/held --size=32m --direct=1 --ioengine=libaio \\
    --iodepth=16 --bs=64k --rw=write --time_based --runtime=150
"""
LIMIT_BPS = 131072
"""16 writes of 64 KiB are outstanding: 8 s at this rate."""
FLUSH_MS = 400
SYNCER = """
exec python3 -c 'import os
disk = os.open("/dev/slow", os.O_WRONLY)
while True: os.fdatasync(disk)'
"""

# An in-memory disk with a volatile write cache. Each request takes $1 milliseconds.
_SLOW_DISK = """
mountpoint -q /sys/kernel/config || mount -t configfs none /sys/kernel/config
disk=/sys/kernel/config/nullb/slow
mkdir "$disk"
for set in size=16 memory_backed=1 cache_size=8 irqmode=2 "completion_nsec=${1}000000" power=1; do
    echo "${set#*=}" >"$disk/${set%%=*}"
done
"""

# Register an I/O stall trigger with this threshold and window in microseconds. Prints the errno if the kernel rejects
# it, else the milliseconds until it fires.
_TRIGGER = """
import errno, os, select, sys, time
try:
    pressure = os.open("/proc/pressure/io", os.O_RDWR | os.O_NONBLOCK)
    os.write(pressure, sys.argv[1].encode() + bytes(1))
except OSError as refused:
    print(errno.errorcode[refused.errno])
else:
    poll, began = select.poll(), time.monotonic()
    poll.register(pressure, select.POLLPRI)
    print(round((time.monotonic() - began) * 1000) if poll.poll(5000) else "silent")
"""


@pytest.fixture(scope="module")
def slow_disk(guest: Guest) -> None:
    guest.run(_SLOW_DISK, str(FLUSH_MS))


def arm_guard(guard: LineProcess, run: str, *limits: str, left_s: float = 150) -> dict[str, str]:
    """Arm the guard and return the facts in its response."""
    response = guard.send_command(" ".join([f"1 arm {run} {left_s} 100 trial", *limits]))
    assert response.startswith("1 ok arm "), response
    return dict(field.split("=", 1) for field in response.split()[3:])


def kill_and_time(guest: Guest, guard: LineProcess, load: Load) -> tuple[float, ProofLine]:
    """Return the seconds from the kill command until the cgroup is reported empty, and the proof."""
    guard.wait_for_cgroup()
    with guest.watch_until_empty(load) as end:
        started_s = time.monotonic()
        guard.send("2 kill trial")
        end.wait_for("empty")
        took_s = time.monotonic() - started_s
    return took_s, guard.wait_for_proof(2)


@pytest.mark.parametrize("shell", [GuardShell.DASH, GuardShell.BUSYBOX, GuardShell.BASH], ids=str)
def test_container_is_killed_by_one_write_to_cgroup_kill(
    guest: Guest, measurements: dict[str, object], shell: GuardShell
) -> None:
    with guest.start_load(TREE) as plain:
        floor_s = guest.kill_cgroup(plain)
    with guest.start_load(TREE) as load, guest.start_guard(shell) as guard:
        facts = arm_guard(guard, load.run)
        assert (facts["cgroup"], facts["kill"]) == ("v2", "cgroup.kill")
        took_s, proof = kill_and_time(guest, guard, load)
    assert took_s < 3
    measurements[f"kill {shell}"] = {
        "order_to_empty_ms": round(took_s * 1000),
        "local_write_to_empty_ms": round(floor_s * 1000),
        "proof_ms": round(proof.took_s * 1000),
    }


def throttle_writes(guest: Guest, load: Load) -> None:
    """Limit writes by the disk's device number, as io.max requires, and wait for them to queue up."""
    script = 'echo "$(cat /sys/block/vda/dev) wbps=$2" >"$1/io.max" && sleep 2'
    guest.run(script, load.cgroup, str(LIMIT_BPS))


def test_a_throttled_writer_dies_because_its_limit_is_lifted_first(
    guest: Guest, measurements: dict[str, object]
) -> None:
    with guest.start_load(WRITER) as held:
        throttle_writes(guest, held)
        plain_s = guest.kill_cgroup(held)
    with guest.start_load(WRITER) as load, guest.start_guard() as guard:
        arm_guard(guard, load.run)
        throttle_writes(guest, load)
        took_s, _ = kill_and_time(guest, guard, load)
    assert plain_s > 4, "the limit had no effect"
    assert took_s < 2
    measurements["throttled writer"] = {
        "with_limit_lifted_ms": round(took_s * 1000),
        "plain_write_ms": round(plain_s * 1000),
    }


_CHILDREN = 'read -r main rest <"/run/stressor/$1/guard.pid"; '
_CHILDREN += 'echo "$main $(cat /proc/$main/task/$main/children)"'
# A short-lived child may already be gone. Wait until the first process is.
_END = 'kill -9 "$@" 2>/dev/null; while [ -e "/proc/$1/ns/mnt" ]; do sleep 0.1; done'
_POLICIES = 'for pid; do chrt -p "$pid"; done'
_TICKS = 'for pid; do sed "s/.*) //" "/proc/$pid/stat"; done'


def list_guard_pids(guest: Guest, run: str) -> tuple[str, ...]:
    """Return the pids of the guard's main process and its children."""
    return tuple(guest.run(_CHILDREN, run).split())


def test_the_guard_has_a_real_time_priority_and_does_not_spin(guest: Guest, measurements: dict[str, object]) -> None:
    run = new_run_id()
    with guest.start_guard() as guard:
        facts = arm_guard(guard, run)
        pids = list_guard_pids(guest, run)
        (sshd,) = guest.run('ps -o ppid= -p "$1"', pids[0]).split()
        policies = guest.run(_POLICIES, *pids, sshd)
        initial = read_cpu_ticks(guest, pids)
        time.sleep(5)
        spent = [after - before for before, after in zip(initial, read_cpu_ticks(guest, pids), strict=True)]
        assert {name: facts[name] for name in ("sched", "sshd", "oom")} == {"sched": "fifo", "sshd": "ok", "oom": "ok"}
        # All but the worker, and the sshd process of the session.
        assert policies.count("SCHED_FIFO|SCHED_RESET_ON_FORK") == len(pids)
        assert policies.count("SCHED_OTHER") == 1
        assert max(spent) < 150, "ticks of 10 ms in 5 s"
    measurements["arming facts"] = facts
    measurements["guard's share of an emulated core"] = round(sum(spent) / 500, 3)


def test_worker_and_its_replacement_get_the_top_cpu_weight(guest: Guest) -> None:
    run = new_run_id()
    read_weight = 'cat "/sys/fs/cgroup$(cut -d: -f3 "/proc/$1/cgroup")/cpu.weight"'
    with guest.start_guard() as guard:
        arm_guard(guard, run)
        worker = list_guard_pids(guest, run)[1]
        assert guest.run(read_weight, worker).strip() == "10000"
        guest.run('kill -9 "$1"', worker)
        guard.wait_for("! proof 0 ")
        replacement = list_guard_pids(guest, run)[-1]
        assert guest.run(read_weight, replacement).strip() == "10000"


def read_cpu_ticks(guest: Guest, pids: tuple[str, ...]) -> list[int]:
    """CPU time of each process and its reaped children, in hundredths of a second (proc(5))."""
    lines = guest.run(_TICKS, *pids).splitlines()
    return [sum(map(int, line.split()[11:15])) for line in lines]


@pytest.mark.usefixtures("slow_disk")
@pytest.mark.parametrize("limit", ["psi_io_full=50:1", f"flush={FLUSH_MS // 2}:2"])
def test_a_slow_disk_trips_within_a_short_window(guest: Guest, measurements: dict[str, object], limit: str) -> None:
    run = new_run_id()
    guest.run("dd if=/dev/zero of=/dev/slow bs=4k count=1 conv=fdatasync 2>/dev/null")
    with guest.start_guard() as guard:
        facts = arm_guard(guard, run, limit)
        name, _, value = limit.partition("=")
        assert facts[f"limit_{name}"] == value
        started_s = time.monotonic()
        with guest.start_load(SYNCER, run=run):
            tripped = guard.wait_for("! tripped ")
            took_s = time.monotonic() - started_s
            assert tripped.startswith(f"! tripped {name}:"), tripped
            guard.wait_for_proof(0)
    assert took_s < 10
    measurements[f"trip {limit}"] = {"said": tripped.split()[-1], "after_load_s": round(took_s, 1)}


@pytest.mark.usefixtures("slow_disk")
def test_the_kernel_takes_stall_triggers_of_half_a_second(guest: Guest, measurements: dict[str, object]) -> None:
    argv = ("python3", "-c", _TRIGGER)
    without = ("setpriv", "--bounding-set", "-sys_resource", "--inh-caps", "-sys_resource")
    with guest.start_load(SYNCER):
        results = {
            "500 ms": guest.run_checked((*argv, "some 250000 500000")).strip(),
            "400 ms": guest.run_checked((*argv, "some 200000 400000")).strip(),
            "500 ms without CAP_SYS_RESOURCE": guest.run_checked((*without, *argv, "some 250000 500000")).strip(),
        }
    assert results["500 ms"].isdigit(), results
    # The kernel overwrites the last byte: without a terminator, 2 s become 0.2 s.
    write = 'printf "some 100000 2000000$1" >/proc/pressure/io 2>/dev/null; echo $?'
    assert [guest.run(write, end).strip() == "0" for end in ("\n", "")] == [True, False]
    assert results["400 ms"] == "EINVAL"
    assert results["500 ms without CAP_SYS_RESOURCE"] == "EINVAL"
    measurements["stall trigger fires after ms, or is refused"] = results


def test_kill_over_a_new_connection_needs_no_guard(guest: Guest, measurements: dict[str, object]) -> None:
    with guest.start_load(TREE) as load:
        started_s = time.monotonic()
        result = guest.run_unchecked(build_kill_command(load.run, "trial", 0))
        took_s = time.monotonic() - started_s
        proof = parse_kill_output("vm", result.stdout.decode().splitlines(), load.run)
        assert "populated 0" in guest.run('cat "$1/cgroup.events"', load.cgroup)
    assert result.returncode == 0
    assert proof is not None
    assert proof.state is HostState.STOPPED
    measurements["cold kill"] = {"whole_call_ms": round(took_s * 1000)}


def test_i2_the_host_timer_alone_ends_the_load_at_the_deadline(guest: Guest, measurements: dict[str, object]) -> None:
    """Every process of the guard is killed at once; nothing else would end the load by then."""
    left_s = 20
    with guest.start_load(TREE) as load, guest.start_process(build_guard_command()) as guard:
        started_s = time.monotonic()
        assert arm_guard(guard, load.run, left_s=left_s)["timer"] == "ok"
        guest.run(_END, *list_guard_pids(guest, load.run))
        with guest.watch_until_empty(load) as end:
            end.wait_for("empty", within_s=left_s + 20)
            after_s = time.monotonic() - started_s - left_s
        reason = guest.run('cat "/run/stressor/$1/tombstone"', load.run).strip()
    assert reason == "deadline"
    assert -0.5 < after_s < 10
    measurements["host timer alone"] = {"after_deadline_s": round(after_s, 1)}


def test_evidence_cgroup2(guest: Guest, measurements: dict[str, object], record: Callable[[object], None]) -> None:
    """Runs last, and records the measurements of the tests before it."""
    assert len(measurements) == 11, f"run all of this file: only {sorted(measurements)}"
    system = guest.run("uname -r; systemctl --version | head -n 1").split("\n")
    record({"kernel": system[0], "systemd": system[1], **measurements})
