"""Host checks against recorded output (Linux 6.18, Debian 12) and modified copies."""

import re
from dataclasses import replace
from pathlib import PurePosixPath

import pytest

from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.base.model.hosts import Host, Role
from stressor.load.preflight.checks import clock_skew, etcd, etcd_snapshot, free_disk
from stressor.safety.etcd.model.readings import DbUsage
from stressor.safety.etcd.recover.model import SCRIPT_PATH
from tests.support.host_readings import (
    evaluate_output,
    evaluate_single,
    frame_facts,
    list_levels_and_texts,
    make_reading,
    read_fixture,
)

PASS, WARN, FAIL = CheckLevel.PASS, CheckLevel.WARN, CheckLevel.FAIL


def test_cgroup_kill_method_is_reported() -> None:
    v2 = read_fixture("cgroup-v2")
    assert list_levels_and_texts("cgroup", read_fixture("cgroup-root")) == [(PASS, "v1 freezer: freeze, kill, thaw")]
    assert list_levels_and_texts("cgroup", v2) == [(PASS, "v2 with cgroup.kill")]
    old = v2.replace("kill=", "x=")
    assert list_levels_and_texts("cgroup", old) == [(PASS, "v2 without cgroup.kill: freeze, kill")]


def test_missing_cgroup_kill_method_warns() -> None:
    none = evaluate_single("cgroup", read_fixture("cgroup-none"))
    assert (none.level, none.remedy) == (WARN, "mount cgroup v2, or the v1 freezer hierarchy")
    bare = evaluate_single("cgroup", frame_facts("cgroup", "mounts=read", "v2=/sys/fs/cgroup"))
    assert (bare.level, bare.code, "Linux 5.14" in bare.remedy) == (WARN, "cgroup-kill-unavailable", True)
    assert evaluate_single("cgroup", frame_facts("cgroup")).unknown


@pytest.mark.parametrize(
    ("lines", "level", "text"),
    [
        (("systemd_run=found", "pid1=systemd", "state=running"), PASS, "systemd is running"),
        (("systemd_run=found", "pid1=systemd", "state=degraded"), PASS, "systemd is degraded"),
        (("systemd_run=found", "pid1=systemd", "state=stopping"), WARN, "systemd is stopping"),
        (("systemd_run=found", "pid1=systemd", "state="), WARN, "unknown: PID 1 did not respond"),
        (("pid1=systemd", "state=running"), WARN, "no systemd-run"),
    ],
)
def test_host_timer_needs_a_responsive_systemd(lines: tuple[str, ...], level: CheckLevel, text: str) -> None:
    finding = evaluate_single("host-timer", frame_facts("host-timer", *lines))
    assert finding.level is level
    assert text in finding.text


def test_systemd_run_without_systemd_as_pid_1_warns() -> None:
    finding = evaluate_single("host-timer", read_fixture("host-timer-root"))
    assert (finding.level, finding.text[:23]) == (WARN, "PID 1 is not systemd: n")


def test_readable_psi_passes() -> None:
    assert list_levels_and_texts("psi", read_fixture("psi-root")) == [(PASS, "cpu, io, memory can be read")]


def test_unreadable_psi_warns() -> None:
    lines = [f"{w}=cat: /proc/pressure/{w}: Operation not supported" for w in ("cpu", "io", "memory")]
    off = evaluate_single("psi", frame_facts("psi", *lines))
    assert (off.level, "psi=1" in off.remedy, off.unknown) == (WARN, True, False)
    assert off.text == "cpu, io, memory cannot be read (Operation not supported)"
    half = read_fixture("psi-root").replace("io=some", "io=")
    assert evaluate_single("psi", half).text.startswith("io cannot be read")
    assert evaluate_single("psi", frame_facts("psi")).unknown


def test_real_disks_need_flush_columns() -> None:
    text = read_fixture("flush-count-root")
    assert list_levels_and_texts("flush-count", text) == [(PASS, "flushes are counted on 1 disks")]
    old = re.sub(r"(vda( \d+){15}).*", r"\1", text)
    finding = evaluate_single("flush-count", old)
    assert (finding.level, finding.code, "vda" in finding.text) == (WARN, "flush-counters-missing", True)
    assert evaluate_single("flush-count", text.replace(" vda ", " loop8 ")).unknown


def test_root_privileges_are_reported_separately() -> None:
    text = read_fixture("privileges-root")
    assert list_levels_and_texts("privileges", text) == [
        (PASS, "root"),
        (WARN, "oom_score_adj -1000 was refused: the OOM killer may kill the guard"),
        (PASS, "the guard can raise its CPU weight"),
    ]
    assert evaluate_output("privileges", text.replace("uid=", "oom=-1000\nuid="))[1].level is PASS


def test_non_root_user_fails() -> None:
    levels = [finding.level for finding in evaluate_output("privileges", read_fixture("privileges-nobody"))]
    assert levels == [FAIL, WARN, WARN]


def test_nice_does_not_replace_a_cpu_cgroup() -> None:
    text = read_fixture("privileges-root").replace("cpu_cgroup=/sys/fs/cgroup/cpu", "niceness=-20")
    assert evaluate_output("privileges", text)[2].code == "priority-denied"
    assert evaluate_output("privileges", text.replace("uid=0", "uid="))[0].unknown


@pytest.mark.parametrize(
    ("offset_s", "trip_s", "level"),
    [
        (0.0, 0.1, PASS),
        (-0.4, 0.1, PASS),
        (0.52, 0.1, WARN),
        (1.9, 0.0, WARN),
        (-1.9, 0.0, WARN),
        (2.01, 0.0, FAIL),
        (-5.0, 0.2, FAIL),
        (2.3, 1.0, WARN),
    ],
)
def test_clock_offset_level_allows_for_round_trip(offset_s: float, trip_s: float, level: CheckLevel) -> None:
    text = frame_facts("clock", f"unix={1.8e9 + trip_s / 2 + offset_s:.6f}")
    timed = replace(make_reading("clock", text), sent_unix_s=1.8e9, received_unix_s=1.8e9 + trip_s)
    (finding,) = clock_skew.evaluate_reading(timed)
    assert finding.level is level
    assert f"{offset_s:+.2f} s +- {trip_s / 2:.2f} s" in finding.text


def test_a_slow_round_trip_leaves_the_offset_unknown() -> None:
    slow = replace(make_reading("clock", frame_facts("clock", "unix=1800000001.0")), sent_unix_s=1.8e9)
    (finding,) = clock_skew.evaluate_reading(replace(slow, received_unix_s=1.8e9 + 2.0))
    assert (finding.level, finding.unknown) == (WARN, True)


def test_a_clock_without_fractions_is_half_a_second_uncertain() -> None:
    whole = replace(make_reading("clock", frame_facts("clock", "unix=1800000009.N")), sent_unix_s=1.8e9)
    (finding,) = clock_skew.evaluate_reading(replace(whole, received_unix_s=1.8e9))
    assert (finding.level, finding.code) == (FAIL, "clock-offset-too-large")
    assert "+9.50 s +- 0.50 s" in finding.text


def test_local_clock_set_back_makes_offset_unknown() -> None:
    back = replace(make_reading("clock", read_fixture("clock-root")), received_unix_s=99.0)
    (finding,) = clock_skew.evaluate_reading(back)
    assert (finding.level, finding.unknown) == (FAIL, True)


def test_healthy_disks_pass() -> None:
    assert list_levels_and_texts("free-disk", read_fixture("free-disk-root"))[:2] == [
        (PASS, "/run: 30 % used, 66128 MiB free"),
        (PASS, "/var/lib: 30 % used, 66128 MiB free"),
    ]


def test_a_full_disk_fails_and_a_small_run_does_not() -> None:
    assert list_levels_and_texts("free-disk", read_fixture("free-disk-full"))[:2] == [
        (PASS, "/run: 0 % used, 64 MiB free"),
        (FAIL, "/var/lib: 99 % used, 11 MiB free"),
    ]


@pytest.mark.parametrize(
    ("path", "free_kib", "percent", "inodes", "level"),
    [
        ("/var/lib", 10**8, 89, "94%", PASS),
        ("/var/lib", 10**8, 90, "4%", WARN),
        ("/var/lib", 10**8, 97, "4%", FAIL),
        ("/var/lib", 262143, 50, "4%", FAIL),
        ("/var/lib", 262144, 50, "4%", PASS),
        ("/run", 16383, 50, "4%", FAIL),
        ("/run", 16384, 50, "4%", PASS),
        ("/var/lib", 10**8, 50, "95%", WARN),
        ("/var/lib", 10**8, 50, "97%", FAIL),
        ("/var/lib", 10**8, 50, "-", PASS),
    ],
)
def test_disk_level_follows_space_and_inode_limits(
    path: str, free_kib: int, percent: int, inodes: str, level: CheckLevel
) -> None:
    free = f"k:{path}=my disk 9 9 {free_kib} {percent}% /mnt 5% x"
    text = frame_facts("free-disk", f"place={path}", free, f"i:{path}=my disk 9 9 9 {inodes} /mnt")
    finding = evaluate_single("free-disk", text)
    assert finding.level is level
    assert ("inodes" in finding.text) == (inodes in ("95%", "97%"))


@pytest.mark.parametrize("lost", ["k:/var/lib=x", "i:/var/lib=x"])
def test_i4_missing_df_output_is_unknown(lost: str) -> None:
    text = read_fixture("free-disk-full").replace(lost, "y=")
    results = free_disk.evaluate_reading(make_reading("free-disk", text))
    assert [finding.unknown for finding in results] == [False, True, False]


def test_all_tools_installed_passes() -> None:
    assert list_levels_and_texts("tools", read_fixture("tools-root")) == [(PASS, "all programs found")]


@pytest.mark.parametrize(
    ("lacking", "level", "text"),
    [
        (("mkfifo",), FAIL, "no mkfifo: the guard cannot be armed"),
        (("grep",), WARN, "no grep: the scan is slow and may block"),
        (("timeout",), WARN, "no timeout: a stuck scan is never stopped"),
        (("setsid",), WARN, "no setsid: load that starts late may not be killed"),
        (("curl", "wget", "bash"), WARN, "no curl, wget or bash: scrapes need SSH port forwarding"),
        (("curl", "wget"), PASS, "all programs found"),
    ],
)
def test_missing_tool_is_reported_with_its_consequence(lacking: tuple[str, ...], level: CheckLevel, text: str) -> None:
    output = read_fixture("tools-root")
    for tool in lacking:
        output = output.replace(f"have={tool}\n", f"lack={tool}\n")
    assert list_levels_and_texts("tools", output) == [(level, text)]


def test_i4_unreported_tool_is_unknown() -> None:
    finding = evaluate_single("tools", read_fixture("tools-root").replace("have=grep\n", ""))
    assert (finding.level, finding.text) == (FAIL, "unknown: grep")


def test_live_guard_fails_and_dead_guard_warns() -> None:
    results = evaluate_output("leftovers", read_fixture("leftovers-guard"))
    assert [finding.level for finding in results] == [FAIL, WARN, WARN]
    live, foreign, dead = results
    assert live.remedy.endswith("stressor abort --run soak-1")
    assert "run soak-1 " in live.text
    assert "(pid 29826)" in live.text
    assert "/run/stressor" in foreign.remedy
    assert dead.remedy == "stressor abort --run lost-7"


@pytest.mark.parametrize(
    ("old", "new"), [("29826 1840372", "29826 1840371"), ("1840372 R", "1840372 Z"), (" 1840372 R", "")]
)
def test_reused_pid_or_zombie_is_not_a_live_guard(old: str, new: str) -> None:
    results = evaluate_output("leftovers", read_fixture("leftovers-guard").replace(old, new))
    assert [finding.level for finding in results] == [WARN, WARN, WARN]


def test_live_guard_finding_names_the_holder() -> None:
    text = read_fixture("leftovers-guard").replace("run=soak-1", "run=soak-1\nholder=soak-1 ann@ops:7")
    results = evaluate_output("leftovers", text)
    assert "run soak-1 by ann@ops:7 " in results[0].text


def test_truncated_stat_line_is_not_a_live_guard() -> None:
    text = frame_facts("leftovers", "folder=read", "run=a-1", "guard=a-1 29826 1840372 R 1 2")
    finding = evaluate_single("leftovers", text)
    assert (finding.level, finding.remedy) == (WARN, "stressor abort --run a-1")
    assert evaluate_single("leftovers", text.replace(" R 1 2", "").replace(" 1840372", "")).level is WARN


def test_tombstones_without_guards_pass() -> None:
    assert list_levels_and_texts("leftovers", read_fixture("leftovers-none")) == [
        (PASS, "no state from earlier runs; processes not scanned")
    ]
    after_recovery = frame_facts("leftovers", "folder=read", f"run={PurePosixPath(SCRIPT_PATH).stem}")
    assert list_levels_and_texts("leftovers", after_recovery) == [
        (PASS, "no guard running; 0 ended runs left tombstones; processes not scanned")
    ]
    tombs = (PASS, "no guard running; 2 ended runs left tombstones; processes not scanned")
    assert list_levels_and_texts("leftovers", read_fixture("leftovers-tombstones")) == [tombs]
    assert evaluate_single("leftovers", frame_facts("leftovers")).unknown


def test_run_dir_passes_on_tmpfs_and_warns_on_disk() -> None:
    text = read_fixture("run-folder-tmpfs")
    assert list_levels_and_texts("run-folder", text) == [(PASS, "/run is a writable tmpfs")]
    on_disk = evaluate_single("run-folder", read_fixture("run-folder-root"))
    assert (on_disk.level, on_disk.text[:15]) == (WARN, "/run is on ext4")
    assert evaluate_single("run-folder", frame_facts("run-folder", "write=ok")).unknown


def test_read_only_run_dir_fails() -> None:
    finding = evaluate_single("run-folder", read_fixture("run-folder-read-only"))
    assert (finding.level, finding.remedy) == (FAIL, "mount -o remount,rw /run")
    assert finding.text == "cannot write to /run: Read-only file system"


@pytest.mark.parametrize(
    ("lines", "level", "text"),
    [
        (("name=n1", "known=hosts", "hosts=read", "resolver=192.0.2.1"), PASS, "without DNS"),
        (("name=n1", "hosts=read", "known=myhostname", "resolver=x"), PASS, "without DNS"),
        (("name=n1", "hosts=read"), PASS, "no resolver to wait for"),
        (("name=n1", "hosts=read", "resolver=192.0.2.1"), WARN, "sudo depends on resolver 192.0.2.1"),
        (("name=n1", "known=hosts", "hosts=read", "lookup=slow"), WARN, "looking up n1 takes more than 3 s"),
        (("name=n1", "hosts=read", "lookup=slow", "resolver=x"), WARN, "which delays sudo -n"),
        (("name=n1",), WARN, "unknown: the hostname"),
        (("hosts=read",), WARN, "unknown: the hostname"),
    ],
)
def test_hostname_that_needs_dns_warns(lines: tuple[str, ...], level: CheckLevel, text: str) -> None:
    finding = evaluate_single("own-name", frame_facts("own-name", *lines))
    assert finding.level is level
    assert text in finding.text


@pytest.mark.parametrize(
    ("lines", "level", "text"),
    [
        (("now=200000", "at=100", "at=196400", "looked=yes"), PASS, "newest of 2 snapshots is 1.0"),
        (("now=200000", "at=100000", "looked=yes"), WARN, "27.8 h old"),
        (("now=200000", "looked=yes"), WARN, "no etcd snapshot"),
        (("now=100", "at=200", "looked=yes"), WARN, "unknown: the newest snapshot is dated in"),
        (("now=200000", "at=199999"), WARN, "unknown: snapshots"),
        (("now=", "looked=yes"), WARN, "unknown: snapshots"),
        (("skip=yes", "now=1", "looked=yes"), CheckLevel.SKIP, "no etcd member of this cluster"),
    ],
)
def test_missing_or_old_snapshot_warns(lines: tuple[str, ...], level: CheckLevel, text: str) -> None:
    finding = evaluate_single("snapshot", frame_facts("snapshot", *lines))
    assert finding.level is level
    assert text in finding.text


@pytest.mark.parametrize(
    ("host", "is_searched"),
    [
        (Host("cp", (), frozenset({Role.CONTROL_PLANE}), etcd_data_dir="/var/lib/etcd"), True),
        (Host("cp", (), frozenset({Role.CONTROL_PLANE}), etcd_metrics_url="http://x"), True),
        (Host("cp", (), frozenset({Role.CONTROL_PLANE})), False),
        (Host("by", (), frozenset({Role.BYSTANDER}), etcd_data_dir="/var/lib/etcd"), False),
    ],
)
def test_snapshots_are_searched_only_on_etcd_members(host: Host, is_searched: bool) -> None:
    assert bool(etcd_snapshot.build_command(host)[4:]) is is_searched


NOW_S = 200_000.0
NONE = evaluate_output("snapshot", frame_facts("snapshot", "now=200000", "looked=yes"))
RECENT = evaluate_output("snapshot", frame_facts("snapshot", "now=200000", "at=196400", "looked=yes"))


@pytest.mark.parametrize(
    ("on_hosts", "taken_unix_s", "needed", "levels"),
    [
        (NONE, None, True, [FAIL]),
        (NONE, None, False, []),
        (NONE, NOW_S - 3600, True, [PASS]),
        (NONE, NOW_S - 90_000, True, [FAIL]),
        (NONE, NOW_S + 3600, True, [FAIL]),
        ((*NONE, *RECENT), None, True, []),
        ((), None, True, [FAIL]),
    ],
)
def test_storage_load_requires_a_recent_snapshot(
    on_hosts: tuple[CheckFinding, ...], taken_unix_s: float | None, needed: bool, levels: list[CheckLevel]
) -> None:
    """One recent snapshot anywhere is enough. A future date or missing output does not count."""
    results = etcd_snapshot.check_cluster_snapshot(on_hosts, taken_unix_s, NOW_S, needed=needed)
    assert [finding.level for finding in results] == levels


@pytest.mark.parametrize(
    ("usage", "level", "remedy"),
    [
        (DbUsage(96, 90, 100), FAIL, "run `stressor etcd compact`, then defrag, or raise the quota"),
        (DbUsage(3 * 2**28, 2**28, 2**31), WARN, "stressor etcd defrag"),
        (DbUsage(2**20, 2**19, 2**31), PASS, ""),
        (DbUsage(2**20, 2**19, -1), PASS, ""),
    ],
)
def test_etcd_db_size_level_follows_quota_and_fragmentation(
    usage: DbUsage | None, level: CheckLevel, remedy: str
) -> None:
    finding = etcd.check_etcd_db_size("n1", usage)
    assert (finding.level, finding.remedy) == (level, remedy)


@pytest.mark.parametrize("usage", [None, DbUsage(2**20, 2**19, None), DbUsage(None, None, 2**31)])
def test_i11_unknown_db_size_fails_like_a_full_db(usage):
    finding = etcd.check_etcd_db_size("n1", usage)
    assert (finding.level, finding.unknown) == (FAIL, True)
