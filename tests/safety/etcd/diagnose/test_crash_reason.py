"""The reason for a crash is shown, and not a line of its stack trace."""

import os
import subprocess

import pytest

from stressor.safety.etcd.diagnose.log import find_exit_reason
from stressor.safety.etcd.diagnose.member_data import classify_members
from stressor.safety.etcd.model.diagnosis import CauseKind
from stressor.safety.etcd.probes.host import parse_log_tail
from stressor.safety.etcd.probes.scripts import build_log_command
from tests.support.etcd_clusters import decide, diagnose_facts, down, healthy

BUS_ERROR = ("fatal error: fault", "[signal SIGBUS: bus error code=0x2 addr=0x7f10aa004008 pc=0x9e1000]")
TRACE = (
    "",
    "goroutine 1 gp=0xc000002380 m=0 mp=0x1c0 [running]:",
    "runtime.fatal({0x1210000?, 0x5?})",
    "\t/usr/local/go/src/runtime/panic.go:1117 +0x72 fp=0xc0001 sp=0xc0002 pc=0x43",
    "panic({0x1210000, 0xc000100000})",
    "runtime/panic.go:770 +0x132",
    "go.uber.org/zap.(*Logger).Panic(...)",
    "go.uber.org/zap.(*Logger).Fatal(0xc000100000, {0x1a30000, 0x4}, {0x0, 0x0, 0x0})",
    "\tgo.etcd.io/etcd/server/v3/etcdserver/error.go:12",
    "created by go.etcd.io/etcd/server/v3/etcdserver.(*EtcdServer).Start in goroutine 1",
)


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        (BUS_ERROR, " ".join(BUS_ERROR)),
        (("fatal error: runtime: out of memory",), "fatal error: runtime: out of memory"),
        (("panic: old", *TRACE, "panic: unknown entry type (3)"), "panic: unknown entry type (3)"),
        (("panic: lease missing [recovered]", "\tpanic: send on closed channel"), "panic: lease missing [recovered]"),
        ((), "a stack trace, whose first line is before the part of the log that was read"),
    ],
)
def test_reason_is_the_message_above_the_trace(lines, reason):
    assert find_exit_reason(down("n3", log_tail=(*lines, *TRACE))) == reason


@pytest.mark.parametrize(
    ("lines", "restarts", "kinds"),
    [
        (BUS_ERROR * 2, 14, [CauseKind.DAMAGED_DATA]),
        (BUS_ERROR, 14, [CauseKind.CRASH_LOOP]),
        (BUS_ERROR, 1, []),
        ((), 14, [CauseKind.CRASH_LOOP]),
    ],
)
def test_only_repeated_crashes_rule_out_a_restart(lines, restarts, kinds):
    crashed = down("n3", log_tail=(*lines, *TRACE), restarts=restarts, unit_state="active")
    facts = classify_members((healthy("n1"), healthy("n2"), crashed), None)
    assert [cause.kind for cause in diagnose_facts(*facts).cause_details] == kinds


@pytest.mark.parametrize("crashes", [1, 3])
@pytest.mark.parametrize("down_hosts", [("n3",), ("n1", "n2", "n3")])
def test_members_that_died_in_a_storage_outage_are_restarted(crashes, down_hosts):
    facts = []
    for host in ("n1", "n2", "n3"):
        facts.append(down(host, log_tail=BUS_ERROR * crashes, restarts=5) if host in down_hosts else healthy(host))
    assert decide(*classify_members(facts, None))[0].hosts == down_hosts


def test_bus_errors_without_a_quorum_are_no_reason_for_a_restore():
    facts = [down(host, log_tail=BUS_ERROR * 3, restarts=5, unit_state="active") for host in ("n1", "n2", "n3")]
    assert diagnose_facts(*classify_members(facts, None)).next_command == "stressor recover"


def read_log(pods_dir):
    shell, option, script, *arguments = build_log_command("", "")
    argv = (shell, option, script.replace("/var/log/pods", str(pods_dir)), *arguments)
    output = subprocess.run(argv, capture_output=True, text=True, timeout=30, check=True).stdout
    return parse_log_tail(output, since_unix_s=None, now_unix_s=None).lines


def write_log(pods_dir, pod, lines, modified_unix_s):
    path = pods_dir / pod / "etcd/0.log"
    path.parent.mkdir(parents=True)
    path.write_text("".join(f"2027-01-01T00:00:00Z stderr F {line}\n" for line in lines))
    os.utime(path, (modified_unix_s, modified_unix_s))


@pytest.mark.parametrize("goroutines", [20, 500])
def test_reason_is_fetched_from_above_the_stacks_of_all_goroutines(tmp_path, goroutines):
    write_log(tmp_path, "kube-system_etcd-n3_1", (*BUS_ERROR, *TRACE * goroutines), 1)
    assert find_exit_reason(down("n3", log_tail=read_log(tmp_path))) == " ".join(BUS_ERROR)


def test_newer_log_of_another_etcd_is_not_read(tmp_path):
    write_log(tmp_path, "kube-system_etcd-n3_1", ["main"], 1)
    write_log(tmp_path, "kube-system_etcd-events-n3_2", ["events"], 2)
    write_log(tmp_path, "shop_etcd-0_3", ["workload"], 3)
    assert read_log(tmp_path) == ("main",)
