"""disk load: parameters, command line, and outputs recorded from fio 3.33."""

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import ParamValue
from stressor.measure.registry import get_workload
from stressor.measure.workloads.base import disk_job, fio
from tests.support.param_errors import list_messages
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "fio"
MIB = 1024 * 1024


def read_fixture(name: str) -> str:
    return (FIXTURES / f"{name}.txt").read_text()


@pytest.mark.parametrize(
    ("params", "text"),
    [
        ({"size": 64}, "`size` must be 1MiB to 64GiB: 64"),
        ({"size": "65GiB"}, "`size` must be 1MiB to 64GiB: '65GiB'"),
        ({"size": "1KiB"}, "`size` must be 1MiB to 64GiB: '1KiB'"),
        ({"block": "1B"}, "`block` must be 512B to 16MiB: '1B'"),
        ({"size": "1MiB", "block": "2MiB"}, "`block` is larger than `size`"),
        ({"jobs": 0}, "`jobs` must be 1 to 64: 0"),
        ({"jobs": -1}, "`jobs` must be 1 to 64: -1"),
        ({"rate_iops": 0}, "`rate_iops` must be 1 to 1000000: 0"),
        ({"rate_iop": 5}, "unknown parameter `rate_iop` (did you mean `rate_iops`?)"),
        ({"profile": "randreed"}, "`profile` must be one of fsync, sync, read, write, randread, randwrite: 'randreed'"),
        (
            {"profile": "fsync", "jobs": 2},
            "`jobs` cannot be set with profile fsync, which uses one writer and etcd's block size",
        ),
        ({"profile": "fsync", "rate_iops": 21}, "`rate_iops` must be 1 to 20 for fsync: 21"),
        ({"profile": "randwrite", "block": "2300B"}, "`block` must be a multiple of 4KiB for randwrite: '2300B'"),
        ({"profile": "read", "size": "1500KiB"}, "`size` must be a multiple of 1MiB for read: '1500KiB'"),
        ({"profile": "read", "size": "3m"}, "`size` is not a size: '3m'; write it like 4KiB, 64MiB or 2GiB"),
        ({"host_path": "data"}, "`host_path` must be an absolute path: 'data'"),
        ({"host_path": 3}, "`host_path` must be an absolute path: 3"),
        ({"storage_class": ""}, "`storage_class` must be the name of a StorageClass: ''"),
        ({"storage_class": "Fast"}, "`storage_class` must be the name of a StorageClass: 'Fast'"),
        ({"storage_class": True}, "`storage_class` must be the name of a StorageClass: True"),
        ({"storage_class": "fast", "host_path": "/d"}, "`storage_class` and `host_path` are mutually exclusive"),
    ],
)
def test_invalid_parameters_are_reported(params: dict[str, ParamValue], text: str) -> None:
    assert list_messages(disk_job.validate_params(params)) == (text,)


@pytest.mark.parametrize("path", ["/", "/a/../etc", "/a/", "//a", "/a/./b"])
def test_host_path_must_be_normalized(path: str) -> None:
    (text,) = list_messages(disk_job.validate_params({"host_path": path}))
    assert text.startswith("`host_path` must be a plain path")


def test_valid_parameters_have_no_errors() -> None:
    assert disk_job.validate_params({}) == ()
    assert disk_job.validate_params(disk_job.DEFAULTS) == ()
    assert disk_job.validate_params({"size": "2GiB", "rate_iops": 50, "host_path": "/var/scratch"}) == ()


def test_the_command_line_is_bounded_in_time_and_size() -> None:
    line = disk_job.build_command({"size": "8MiB", "block": "2300B", "jobs": 2, "rate_iops": 50}, 30.0)
    assert line == (
        "fio",
        "--name=stressor-$(STRESSOR_RUN)",
        "--directory=/stressor",
        "--rw=write",
        "--ioengine=sync",
        "--fdatasync=1",
        "--bs=2300",
        f"--size={8 * MIB}",
        "--numjobs=2",
        "--rate_iops=50",
        "--thread",
        "--group_reporting",
        "--time_based",
        "--runtime=30",
        "--unlink=1",
        "--output-format=json",
    )


def test_the_probe_writes_as_etcd_does_and_no_faster_than_twenty_a_second() -> None:
    line = disk_job.build_command({"profile": "fsync", "host_path": "/data"}, 30.0)
    wanted = {"--rw=write", "--fdatasync=1", "--bs=2300", "--numjobs=1", "--thinktime=50000"}
    assert wanted < set(line)
    assert disk_job.get_requirements({"profile": "fsync"}).ios_per_s == 20
    slower = disk_job.build_command({"profile": "fsync", "rate_iops": 2}, 30.0)
    assert {"--rate_iops=2", "--thinktime=500000"} < set(slower)


@pytest.mark.parametrize("profile", ["write", "read", "randwrite", "randread"])
def test_unsynced_profiles_use_direct_io(profile: str) -> None:
    line = disk_job.build_command({"profile": profile}, 5.0)
    assert f"--rw={profile}" in line
    assert line.count("--direct=1") == line.count("--name=stressor-$(STRESSOR_RUN)")
    assert "--fdatasync=1" not in line


def test_read_profile_lays_out_files_with_rate_limit() -> None:
    line = disk_job.build_command({"profile": "randread", "size": "8MiB", "jobs": 4}, 5.0)
    first = line[: line.index("--rw=randread")]
    assert {"--rw=write", "--rate=1048576", f"--size={8 * MIB}", "--numjobs=4"} < set(first)
    assert "--unlink=1" not in first
    assert {"--stonewall", "--create_serialize=0", "--unlink=1"} < set(line[len(first) :])


def test_a_rate_is_optional_and_a_runtime_is_not() -> None:
    line = disk_job.build_command({}, 0.1)
    assert "--runtime=1" in line
    assert not [arg for arg in line if arg.startswith("--rate")]


def test_a_host_path_is_written_to_and_mounted() -> None:
    params: dict[str, ParamValue] = {"host_path": "/var/scratch"}
    assert "--directory=/scratch" in disk_job.build_command(params, 1.0)
    assert disk_job.get_requirements(params).host_path == "/var/scratch"


def test_the_volume_holds_the_files_of_all_jobs() -> None:
    needs = disk_job.get_requirements({"size": "8MiB", "jobs": 3})
    assert needs.host_path is None
    assert 24 * MIB < needs.scratch_bytes <= 48 * MIB


def test_claim_is_larger_than_the_files() -> None:
    params: dict[str, ParamValue] = {"storage_class": "fast.ssd", "size": "4GiB", "jobs": 2}
    assert disk_job.validate_params(params) == ()
    assert "--directory=/scratch" in disk_job.build_command(params, 1.0)
    needs = disk_job.get_requirements(params)
    assert (needs.storage_class, needs.host_path) == ("fast.ssd", None)
    assert needs.claim_file_bytes == 8192 * MIB
    assert 1.1 * needs.claim_file_bytes <= needs.claim_bytes <= 1.2 * needs.claim_file_bytes


def test_claim_is_at_least_one_gib() -> None:
    needs = disk_job.get_requirements({"storage_class": "fast", "size": "1MiB"})
    assert needs.claim_bytes == 1024 * MIB


def test_disk_load_touches_storage() -> None:
    assert get_workload("disk").touches_storage is True


def test_a_normal_end_passes() -> None:
    result = fio.parse_result(read_fixture("normal"), 0, 2.0, "w-1")
    assert (result.node, result.verdict) == ("w-1", Verdict.PASS)
    assert result.problems == ("no p99: only 100 fdatasyncs (minimum 500)",)
    assert result.metrics == {
        "runtime_s": 2.001,
        "write_iops": 49.975012,
        "write_bytes": 409600.0,
        "write_bytes_per_s": 204697.0,
        "fdatasync_count": 100.0,
        "fdatasync_mean_s": pytest.approx(0.00120592693),
        "fdatasync_p50_s": pytest.approx(0.000370688),
        "fdatasync_p95_s": pytest.approx(0.00475136),
        "fdatasync_max_s": pytest.approx(0.007276206),
        "fdatasync_tail_s": pytest.approx(0.006979584),
    }


def test_a_p99_needs_many_samples() -> None:
    text = read_fixture("normal").replace('"N" : 100,', '"N" : 500,')
    result = fio.parse_result(text, 0, 2.0, "w-1")
    assert result.metrics["fdatasync_p99_s"] == pytest.approx(0.006979584)
    assert result.problems == ()


def test_read_profile_reports_read_latency() -> None:
    text = read_fixture("randread")
    assert not text.startswith("{"), "fio prints text before its JSON"
    result = fio.parse_result(text, 0, 3.0, "w-1")
    assert result.verdict is Verdict.PASS
    assert result.problems == ("no p99: only 300 reads (minimum 500)",)
    assert result.metrics == {
        "runtime_s": 3.009,
        "read_iops": 99.700897,
        "read_bytes": 1228800.0,
        "read_bytes_per_s": 408374.0,
        "read_count": 300.0,
        "read_mean_s": pytest.approx(0.00287080339),
        "read_p50_s": pytest.approx(0.001744896),
        "read_p95_s": pytest.approx(0.010551296),
        "read_max_s": pytest.approx(0.022635244),
    }


def test_direct_write_profile_reports_write_latency() -> None:
    result = fio.parse_result(read_fixture("randwrite"), 0, 2.0, "w-1")
    assert result.verdict is Verdict.PASS
    assert result.metrics["write_count"] == 101
    assert result.metrics["write_max_s"] == pytest.approx(0.0287735)
    assert not [name for name in result.metrics if name.startswith("fdatasync")]


def test_run_terminated_during_layout_is_unknown() -> None:
    result = fio.parse_result(read_fixture("sigterm_layout"), 128, 1.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert "no read finished" in result.problems


def test_reads_of_files_that_could_not_be_written_fail() -> None:
    result = fio.parse_result(read_fixture("error_layout"), 1, 1.0, "w-1")
    assert result.verdict is Verdict.FAIL
    assert result.problems[1].endswith("use a smaller file (fio reported error 27)")
    assert fio.is_out_of_space(result.metrics)


def test_terminated_run_is_unknown_and_keeps_metrics() -> None:
    text = read_fixture("sigterm")
    assert not text.startswith("{")
    result = fio.parse_result(text, 128, 10.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems[:2] == ("exit code 128: terminated by a signal", "ended early: ran 1.2 s of 10.0 s")
    assert result.metrics["fdatasync_count"] > 0


def test_exit_128_is_never_a_pass_even_at_full_length() -> None:
    assert fio.parse_result(read_fixture("sigterm"), 128, 1.0, "w-1").verdict is Verdict.UNKNOWN


def test_a_killed_run_is_unknown() -> None:
    result = fio.parse_result(read_fixture("sigkill"), 137, 5.0, "w-1")
    assert (result.verdict, result.metrics) == (Verdict.UNKNOWN, {})
    assert result.problems[0] == "exit code 137: killed (SIGKILL)"


def test_a_full_disk_fails() -> None:
    result = fio.parse_result(read_fixture("enospc"), 1, 2.0, "w-1")
    assert result.verdict is Verdict.FAIL
    assert result.problems[1].startswith("the storage is full")
    assert result.problems[2].endswith("error=No space left on device")


def test_error_in_json_fails_despite_exit_zero() -> None:
    assert fio.parse_result(read_fixture("enospc"), 0, 0.0, "w-1").verdict is Verdict.FAIL


def test_an_early_end_with_exit_zero_is_unknown() -> None:
    result = fio.parse_result(read_fixture("short"), 0, 2.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert "ended early: ran 0.0 s of 2.0 s" in result.problems


def test_of_several_documents_the_last_counts() -> None:
    result = fio.parse_result(read_fixture("usr1"), 0, 3.0, "w-1")
    assert result.verdict is Verdict.PASS
    assert result.metrics["runtime_s"] == 3.001


def test_invalid_directory_is_unknown() -> None:
    result = fio.parse_result(read_fixture("baddir"), 1, 2.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems[0] == "exit code 1: fio reported an error"


def test_truncated_json_is_unknown() -> None:
    text = read_fixture("normal")
    result = fio.parse_result(text[: len(text) // 2], 0, 2.0, "w-1")
    assert (result.verdict, result.metrics) == (Verdict.UNKNOWN, {})


def test_an_unknown_exit_code_is_unknown() -> None:
    result = fio.parse_result(read_fixture("normal"), None, 2.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems[0] == "the exit code is not known"


def test_a_run_without_any_sync_is_unknown() -> None:
    text = read_fixture("normal").replace('"N" : 100,', '"N" : 0,')
    result = fio.parse_result(text, 0, 2.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert "no fdatasync finished" in result.problems
    assert "fdatasync_mean_s" not in result.metrics
