"""Scheduled runs never overlap, never restart after a breach, and get time to stop."""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import click
import pytest
import yaml
from click.testing import CliRunner

from stressor.access.config.schema import RECOVER_MAX_S
from stressor.base.common.run_options import parse_arguments
from stressor.base.errors import ConfigError
from stressor.engine.controller.stop import ABORT_BUDGET_S, CLEANING_LIMIT_S, START_BY_S
from stressor.load.preflight.service import parse_accept_options
from stressor.load.run.cli import run
from stressor.load.run.post_run import RECOVERY_OVERRUN_S
from stressor.track.manifests import scheduling
from stressor.track.manifests.cli import manifests
from stressor.track.nightly.cli import nightly_command
from tests.support.manifest_schema import keep_known_fields

CRONJOB = {
    "--image": "registry.example/stressor:1",
    "--schedule": "0 2 * * *",
    "--max-duration": "2h",
    "--why-in-pod": "elsewhere, on $(other) hypervisors",
}
SERVICE = {"--inventory": "site.yaml", "--max-duration": "2h"}
STOPPING_S = START_BY_S + ABORT_BUDGET_S + CLEANING_LIMIT_S
LONGEST_S = 7200 + STOPPING_S + RECOVER_MAX_S + RECOVERY_OVERRUN_S
"""Two hours of load, a breach at their end, and the longest recovery that a phase file allows."""


def render_manifest(*args: str) -> str:
    done = CliRunner().invoke(manifests, args)
    assert done.exit_code == 0, done.exception
    return done.stdout


def get_error(*args: str) -> str:
    return str(CliRunner().invoke(manifests, args).exception)


def flatten_options(options: dict[str, str]) -> list[str]:
    return [arg for option in options.items() for arg in option]


@pytest.fixture
def cronjob() -> dict[str, Any]:
    _, job, _ = yaml.safe_load_all(render_manifest("cronjob", *flatten_options(CRONJOB)))
    parsed: dict[str, Any] = job["spec"]
    return parsed


@pytest.mark.slow
def test_cronjob_has_only_fields_that_the_api_knows() -> None:
    """The client takes seconds to build its model of a pod."""
    for manifest in yaml.safe_load_all(render_manifest("cronjob", *flatten_options(CRONJOB))):
        assert keep_known_fields(manifest) == manifest


def parse_run_options(args: list[str], folder: Path) -> dict[str, Any]:
    """Parse a nightly command line as the `run` that it starts would, with an existing phase file."""
    file = folder / "phases.yaml"
    file.touch()
    there = [str(file) if arg.endswith("phases.yaml") else arg for arg in args]
    context: click.Context = run.make_context(
        "run", list(nightly_command.make_context("nightly", there).params["run_args"])
    )
    return context.params


def test_cronjob_never_overlaps_or_retries(cronjob: dict[str, Any]) -> None:
    job = cronjob["jobTemplate"]["spec"]
    assert (cronjob["concurrencyPolicy"], job["backoffLimit"]) == ("Forbid", 0)
    assert job["template"]["spec"]["restartPolicy"] == "Never"
    rules = job["podFailurePolicy"]["rules"]
    assert [(rule["action"], *rule["onExitCodes"]["values"]) for rule in rules] == [
        ("FailJob", 98),
        ("FailJob", 99),
        ("FailJob", 8),
    ]
    names = {item["name"] for item in job["template"]["spec"]["containers"]}
    assert {rule["onExitCodes"]["containerName"] for rule in rules} == names


def test_cronjob_deadline_and_grace_period_cover_run_and_abort(cronjob: dict[str, Any]) -> None:
    job = cronjob["jobTemplate"]["spec"]
    assert job["activeDeadlineSeconds"] > LONGEST_S
    assert job["template"]["spec"]["terminationGracePeriodSeconds"] > STOPPING_S


def test_cronjob_shares_the_pid_namespace_so_that_sigterm_works(cronjob: dict[str, Any]) -> None:
    """As PID 1, the run would ignore a SIGTERM that arrives before its handler (pid_namespaces(7))."""
    assert cronjob["jobTemplate"]["spec"]["template"]["spec"]["shareProcessNamespace"] is True


def test_cronjob_sets_a_time_zone() -> None:
    """Without one, the time zone is that of kube-controller-manager."""
    for args, zone in ((), "Etc/UTC"), (("--time-zone", "Asia/Tokyo"), "Asia/Tokyo"):
        _, job, _ = yaml.safe_load_all(render_manifest("cronjob", *flatten_options(CRONJOB), *args))
        assert job["spec"]["timeZone"] == zone


def run_cronjob_command(cronjob: dict[str, Any], secret_dir: Path) -> list[str]:
    """Run the container's command with the Secret in `secret_dir`, and return the arguments that stressor gets."""
    (container,) = cronjob["jobTemplate"]["spec"]["template"]["spec"]["containers"]
    assert "$" not in " ".join(container["command"]).replace("$$", ""), "Kubernetes may expand a single $"
    command = [arg.replace("$$", "$").replace("/etc/stressor", str(secret_dir)) for arg in container["command"]]
    program = secret_dir / "stressor"
    program.write_text('#!/bin/sh\nprintf "%s\\n" "$@"\n')
    program.chmod(0o755)
    env = {"PATH": f"{secret_dir}:{os.defpath}"}
    return subprocess.run(command, env=env, capture_output=True, text=True, check=True).stdout.splitlines()


def test_cronjob_runs_the_phase_file_of_its_secret(cronjob: dict[str, Any], tmp_path: Path) -> None:
    (tmp_path / "phases.yaml").touch()
    subcommand, *args = run_cronjob_command(cronjob, tmp_path)
    parsed = parse_run_options(args, tmp_path)
    assert (subcommand, args[0], parsed["max_duration"]) == ("nightly", str(tmp_path / "phases.yaml"), "2h")
    assert parse_accept_options(parsed["accept"]) == {"orchestrator": CRONJOB["--why-in-pod"]}


def test_cronjob_without_a_phase_file_runs_the_default_suite(cronjob: dict[str, Any], tmp_path: Path) -> None:
    assert run_cronjob_command(cronjob, tmp_path)[:3] == ["nightly", "--max-duration", "2h"]
    assert "rbac --profile run --profiling" in render_manifest("cronjob", *flatten_options(CRONJOB))


@pytest.mark.parametrize("more", [(), ("--confirm-within", "30m")])
def test_service_without_a_phase_file_runs_the_default_suite(more: tuple[str, ...]) -> None:
    unit = render_manifest("systemd", "service", *flatten_options(SERVICE), "--", *more)
    _python, _m, _module, *args = parse_unit(unit)["ExecStart"][0].split()
    assert args == ["nightly", "--max-duration", "2h", "--pass-while-learning", *more]
    assert "rbac --profile run --profiling" in unit


def test_a_run_in_a_pod_needs_a_reason() -> None:
    args = flatten_options({**CRONJOB, "--why-in-pod": " "})
    assert get_error("cronjob", *args) == "--why-in-pod is empty: a run in a pod needs a reason"


def parse_unit(text: str) -> dict[str, list[str]]:
    """The settings of a unit file, each with its values."""
    parsed: dict[str, list[str]] = {}
    for key, value in re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE):
        parsed.setdefault(key, []).append(value)
    return parsed


def test_service_runs_once_and_has_time_to_prove_its_stop(tmp_path: Path) -> None:
    parsed = parse_unit(render_manifest("systemd", "service", "phases.yaml", *flatten_options(SERVICE)))
    assert (parsed["Restart"], parsed["KillMode"]) == (["no"], ["mixed"])
    # RuntimeMaxSec has no effect on a oneshot (systemd.service(5)).
    assert parsed["Type"] == ["exec"]
    assert int(parsed["RuntimeMaxSec"][0]) > LONGEST_S
    assert int(parsed["TimeoutStopSec"][0]) > STOPPING_S
    python, *module, subcommand, phases, limit, value, learning = parsed["ExecStart"][0].split()
    args = [phases, limit, value, learning]
    assert learning == "--pass-while-learning"
    assert (python, module, subcommand) == (sys.executable, ["-m", "stressor"], "nightly")
    assert parse_run_options(args, tmp_path)["max_duration"] == "2h"
    assert f"STRESSOR_INVENTORY={Path('site.yaml').absolute()}" in parsed["Environment"]


def test_history_outlives_the_pod(cronjob: dict[str, Any]) -> None:
    pod = cronjob["jobTemplate"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    env = {item["name"]: item for item in container["env"]}
    mounted = {item["mountPath"]: item["name"] for item in container["volumeMounts"]}
    volumes = {item["name"]: item for item in pod["volumes"]}
    assert "persistentVolumeClaim" in volumes[mounted[env["STRESSOR_STATE"]["value"]]]
    elsewhere = env["STRESSOR_HISTORY"]["valueFrom"]["secretKeyRef"]
    assert elsewhere == {"name": "stressor", "key": "history", "optional": True}


def test_extra_options_reach_nightly_and_extend_the_deadline() -> None:
    more = ("--", "--confirm-within", "30m", "--ack", '/^(a|"b")\\d 5%$')
    parsed = parse_unit(render_manifest("systemd", "service", "phases.yaml", *flatten_options(SERVICE), *more))
    assert parsed["ExecStart"][0].endswith(r'learning --confirm-within 30m --ack "/^(a|\"b\")\\d 5%%$$"')
    assert int(parsed["RuntimeMaxSec"][0]) > LONGEST_S + 1800
    _, job, _ = yaml.safe_load_all(render_manifest("cronjob", *flatten_options(CRONJOB), *more))
    spec = job["spec"]["jobTemplate"]["spec"]
    assert spec["template"]["spec"]["containers"][0]["command"][-4:] == [*more[1:4], f"{more[4]}$"]
    assert "--pass-while-learning" in spec["template"]["spec"]["containers"][0]["command"]
    assert spec["activeDeadlineSeconds"] > int(parsed["RuntimeMaxSec"][0])


@pytest.mark.parametrize(
    ("more", "reason"),
    [
        (("--metrcis", "a.yaml"), "No such option"),
        (("--max-duration", "9h"), "cannot be passed after"),
        (("--confirm-within", "9"), "is not a duration"),
        (("--reason", "a\nExecStart=/b"), "printable characters only"),
    ],
)
def test_invalid_nightly_options_are_refused_when_rendering(more: tuple[str, ...], reason: str) -> None:
    assert reason in get_error("systemd", "service", "phases.yaml", *flatten_options(SERVICE), "--", *more)


def list_pod_specs(*args: str) -> list[dict[str, Any]]:
    _, job, shell = yaml.safe_load_all(render_manifest("cronjob", *flatten_options(CRONJOB), *args))
    return [job["spec"]["jobTemplate"]["spec"]["template"]["spec"], shell["spec"]["template"]["spec"]]


@pytest.mark.parametrize(("args", "ids"), [((), [1000] * 3), (("--openshift",), [None] * 3)])
def test_pods_leave_user_and_group_to_openshift(args: tuple[str, ...], ids: list[int | None]) -> None:
    for pod in list_pod_specs(*args):
        assert [pod["securityContext"].get(key) for key in ("runAsUser", "runAsGroup", "fsGroup")] == ids
        assert pod["securityContext"]["runAsNonRoot"] is True


def test_printed_commands_of_a_cronjob_reach_a_pod_with_the_same_files() -> None:
    night, shell = list_pod_specs("--namespace", "ops")
    assert (shell["volumes"], shell["affinity"]) == (night["volumes"], night["affinity"])
    assert shell["containers"][0]["command"] == ["sleep", "infinity"]
    assert shell["containers"][0]["env"] == night["containers"][0]["env"]
    command = "kubectl exec --namespace ops deployment/stressor -- stressor"
    assert {"name": "STRESSOR_COMMAND", "value": command} in night["containers"][0]["env"]


def test_printed_commands_of_a_service_have_its_user_and_variables() -> None:
    parsed = parse_unit(render_manifest("systemd", "service", *flatten_options(SERVICE), "--user", "night"))
    state, inventory, command, *_ = parsed["Environment"]
    assert command == f'"STRESSOR_COMMAND=sudo -u night env -C / {state} {inventory} {sys.executable} -m stressor"'


def test_relative_paths_become_absolute() -> None:
    more = ("--", "--notify", "n.yaml", "--junit=out/j.xml", "--textfile", "/srv/a.prom", "--pull-secret", "ns/name")
    expected = "--notify {}/n.yaml --pass-while-learning --junit /var/lib/stressor/out/j.xml --textfile /srv/a.prom"
    parsed = parse_unit(render_manifest("systemd", "service", *flatten_options(SERVICE), *more))
    assert parsed["ExecStart"][0].endswith(expected.format(Path.cwd()))
    assert " --pull-secret ns/name " in parsed["ExecStart"][0]
    assert parsed["ReadWritePaths"] == ["-/var/lib/stressor -/var/lib/stressor/out -/srv"]
    assert " ".join(list_pod_specs(*more)[0]["containers"][0]["command"]).endswith(expected.format("/etc/stressor"))


def test_every_option_that_names_a_file_is_made_absolute() -> None:
    options = [param for param in (*nightly_command.params, *run.params) if isinstance(param, click.Option)]
    names = [item.opts[0] for item in options if item.metavar == "FILE" or isinstance(item.type, click.Path)]
    assert len(names) > 8
    for name in names:
        resolved = scheduling.resolve_nightly_paths(parse_arguments("nightly", (name, "a")), "/etc")
        assert resolved.list_arguments("nightly")[1].startswith("/"), name


@pytest.mark.parametrize(
    "command", [("cronjob", *flatten_options(CRONJOB)), ("systemd", "service", *flatten_options(SERVICE))]
)
@pytest.mark.parametrize(
    "more",
    [
        ("--store", "postgresql://u:SECRET@h/d"),
        ("--store=postgresql://u@h/d?password=SECRET",),
        ("--store", "postgresql://u:SECRET@h/d", "--store", "history.db"),
        ("--prometheus", "https://SECRET@h"),
        ("--stroe", "postgresql://u:SECRET@h/d"),
        ("--reason", "see https://u:SECRET@h"),
    ],
)
def test_password_reaches_neither_the_output_nor_the_error(command: tuple[str, ...], more: tuple[str, ...]) -> None:
    done = CliRunner().invoke(manifests, (*command, "--", *more))
    assert isinstance(done.exception, ConfigError)
    assert "SECRET" not in f"{done.output}{done.exception}"


def test_history_url_without_a_password_is_kept() -> None:
    unit = render_manifest("systemd", "service", *flatten_options(SERVICE), "--", "--store", "postgresql://u@h/d")
    assert parse_unit(unit)["ExecStart"][0].endswith(" --store postgresql://u@h/d")


def test_timer_does_not_catch_up_on_missed_runs() -> None:
    parsed = parse_unit(render_manifest("systemd", "timer", "--on-calendar", "Mon..Fri *-*-* 02:00"))
    assert (parsed["OnCalendar"], parsed["Persistent"]) == (["Mon..Fri *-*-* 02:00"], ["false"])


def test_values_that_systemd_would_misread_are_refused() -> None:
    reported = get_error("systemd", "service", "a b.yaml", *flatten_options(SERVICE), "--user", "x\nExecStart=/y")
    assert [line.partition(": ")[2] for line in reported.splitlines()] == [
        "systemd would misread this path. Use only letters, digits and `_@+:,./-`",
        "is not a valid user name",
    ]
    assert "a%i.yaml': systemd would" in get_error("systemd", "service", "a%i.yaml", *flatten_options(SERVICE))
    reported = get_error("systemd", "timer", "--on-calendar", "daily\nPersistent=yes")
    assert reported == r"--on-calendar 'daily\nPersistent=yes': write it like '*-*-* 02:00'"
    assert get_error("systemd", "service", "a.yaml", *flatten_options({**SERVICE, "--max-duration": "2"})) == (
        "--max-duration: `2` is not a duration: write it like 90s, 10m or 2h"
    )


@pytest.mark.parametrize(
    "options",
    [
        "--notify https://127.0.0.1/SECRET",
        "--token-file https://127.0.0.1/SECRET --metrics m.yaml --prometheus https://127.0.0.1",
        "--metrics m.yaml --prometheus https://127.0.0.1/?token=SECRET",
        "--plain https://127.0.0.1/SECRET",
        "--prometheus https://127.0.0.1",
        "--store user:SECRET@host/db",
        "--metrics m.yaml --prometheus https://127.0.0.1 --step soon",
        "--for 8hours",
        "--stages 25,50",
        "--accept nothing=x",
        "--textfile a.txt",
    ],
)
@pytest.mark.parametrize(
    "command", ["cronjob --image a:1 --schedule @daily --why-in-pod elsewhere", "systemd service --inventory i.yaml"]
)
def test_options_that_nightly_would_refuse_are_refused_without_showing_a_secret(command: str, options: str) -> None:
    result = CliRunner().invoke(manifests, f"{command} --max-duration 2h -- {options}")
    assert isinstance(result.exception, ConfigError)
    assert "SECRET" not in f"{result.output}{result.exception}"
