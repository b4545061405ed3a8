"""Scheduled runs never overlap, never restart after a breach, and get time to stop."""

import re
import sys
from pathlib import Path
from typing import Any

import click
import pytest
import yaml
from click.testing import CliRunner

from stressor.cli.aftercare import OVERRUN_S
from stressor.cli.inspection import parse_accept_options
from stressor.cli.manifests import manifests
from stressor.cli.nightly import nightly
from stressor.cli.run import run
from stressor.config.recover_rules import MOST_S
from stressor.core.stopping import BUDGET_S, CLEANING_LIMIT_S, START_BY_S
from tests.manifests.schema import understood

CRONJOB = {
    "--image": "registry.example/stressor:1",
    "--schedule": "0 2 * * *",
    "--max-duration": "2h",
    "--why-in-pod": "elsewhere, on $(other) hypervisors",
}
SERVICE = {"--inventory": "site.yaml", "--max-duration": "2h"}
STOPPING_S = START_BY_S + BUDGET_S + CLEANING_LIMIT_S
LONGEST_S = 7200 + STOPPING_S + MOST_S + OVERRUN_S
"""Two hours of load, a breach at their end, and the longest recovery that a phase file allows."""


def printed(*words: str) -> str:
    done = CliRunner().invoke(manifests, words)
    assert done.exit_code == 0, done.exception
    return done.stdout


def refused(*words: str) -> str:
    return str(CliRunner().invoke(manifests, words).exception)


def flat(options: dict[str, str]) -> list[str]:
    return [word for option in options.items() for word in option]


@pytest.fixture
def cronjob() -> dict[str, Any]:
    _, job = yaml.safe_load_all(printed("cronjob", *flat(CRONJOB)))
    found: dict[str, Any] = job["spec"]
    return found


@pytest.mark.slow
def test_an_api_server_knows_every_field() -> None:
    """The client takes seconds to build its model of a pod."""
    for manifest in yaml.safe_load_all(printed("cronjob", *flat(CRONJOB))):
        assert understood(manifest) == manifest


def options_of_run(words: list[str], folder: Path) -> dict[str, Any]:
    """Parse a nightly command line as the `run` that it starts would, with an existing phase file."""
    file = folder / "phases.yaml"
    file.touch()
    there = [str(file) if word.endswith("phases.yaml") else word for word in words]
    context: click.Context = run.make_context("run", list(nightly.make_context("nightly", there).params["words"]))
    return context.params


def test_a_cronjob_starts_no_load_twice(cronjob: dict[str, Any]) -> None:
    job = cronjob["jobTemplate"]["spec"]
    assert (cronjob["concurrencyPolicy"], job["backoffLimit"]) == ("Forbid", 0)
    assert job["template"]["spec"]["restartPolicy"] == "Never"
    rules = job["podFailurePolicy"]["rules"]
    assert [(rule["action"], *rule["onExitCodes"]["values"]) for rule in rules] == [
        ("FailJob", 98),
        ("FailJob", 99),
        ("FailJob", 8),
    ]
    names = {one["name"] for one in job["template"]["spec"]["containers"]}
    assert {rule["onExitCodes"]["containerName"] for rule in rules} == names


def test_a_cronjob_gives_a_run_its_time_and_time_to_stop(cronjob: dict[str, Any]) -> None:
    job = cronjob["jobTemplate"]["spec"]
    assert job["activeDeadlineSeconds"] > LONGEST_S
    assert job["template"]["spec"]["terminationGracePeriodSeconds"] > STOPPING_S


def test_sigterm_ends_a_run_in_a_pod_from_its_first_moment_on(cronjob: dict[str, Any]) -> None:
    """As PID 1, the run would ignore a SIGTERM that arrives before its handler (pid_namespaces(7))."""
    assert cronjob["jobTemplate"]["spec"]["template"]["spec"]["shareProcessNamespace"] is True


def test_a_cronjob_says_whose_two_o_clock_is_meant() -> None:
    """Without one, the time zone is that of kube-controller-manager."""
    for words, zone in ((), "Etc/UTC"), (("--time-zone", "Asia/Tokyo"), "Asia/Tokyo"):
        _, job = yaml.safe_load_all(printed("cronjob", *flat(CRONJOB), *words))
        assert job["spec"]["timeZone"] == zone


def test_a_cronjob_calls_nightly_as_it_is(cronjob: dict[str, Any], tmp_path: Path) -> None:
    (container,) = cronjob["jobTemplate"]["spec"]["template"]["spec"]["containers"]
    program, verb, *words = container["command"]
    found = options_of_run(words, tmp_path)
    assert (program, verb, found["max_duration"]) == ("stressor", "nightly", "2h")
    # Kubernetes turns $$( back into $( and expands no variable.
    assert all("$$(other)" in one for one in found["accept"])
    told = parse_accept_options(tuple(one.replace("$$(", "$(") for one in found["accept"]))
    assert told == {"orchestrator": CRONJOB["--why-in-pod"]}


def test_a_run_in_a_pod_needs_a_reason() -> None:
    words = flat({**CRONJOB, "--why-in-pod": " "})
    assert refused("cronjob", *words) == "--why-in-pod is empty: a run in a pod needs a reason"


def unit(text: str) -> dict[str, list[str]]:
    """The settings of a unit file, each with its values."""
    found: dict[str, list[str]] = {}
    for key, value in re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE):
        found.setdefault(key, []).append(value)
    return found


def test_a_service_runs_once_and_is_stopped_so_that_it_can_prove_it(tmp_path: Path) -> None:
    found = unit(printed("systemd", "service", "phases.yaml", *flat(SERVICE)))
    assert (found["Restart"], found["KillMode"]) == (["no"], ["mixed"])
    # RuntimeMaxSec has no effect on a oneshot (systemd.service(5)).
    assert found["Type"] == ["exec"]
    assert int(found["RuntimeMaxSec"][0]) > LONGEST_S
    assert int(found["TimeoutStopSec"][0]) > STOPPING_S
    python, *module, verb, phases, limit, value = found["ExecStart"][0].split()
    words = [phases, limit, value]
    assert (python, module, verb) == (sys.executable, ["-m", "stressor"], "nightly")
    assert options_of_run(words, tmp_path)["max_duration"] == "2h"
    assert f"STRESSOR_INVENTORY={Path('site.yaml').absolute()}" in found["Environment"]


def test_a_history_outlasts_the_pod(cronjob: dict[str, Any]) -> None:
    pod = cronjob["jobTemplate"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    env = {one["name"]: one for one in container["env"]}
    mounted = {one["mountPath"]: one["name"] for one in container["volumeMounts"]}
    volumes = {one["name"]: one for one in pod["volumes"]}
    assert "persistentVolumeClaim" in volumes[mounted[env["STRESSOR_STATE"]["value"]]]
    elsewhere = env["STRESSOR_HISTORY"]["valueFrom"]["secretKeyRef"]
    assert elsewhere == {"name": "stressor", "key": "history", "optional": True}


def test_further_options_reach_the_night_and_a_second_run_has_its_time() -> None:
    more = ("--", "--confirm-within", "30m", "--set", 'job=^(a|"b")\\d 5%$')
    found = unit(printed("systemd", "service", "phases.yaml", *flat(SERVICE), *more))
    assert found["ExecStart"][0].endswith(r'2h --confirm-within 30m --set "job=^(a|\"b\")\\d 5%%$$"')
    assert int(found["RuntimeMaxSec"][0]) > LONGEST_S + 1800
    _, job = yaml.safe_load_all(printed("cronjob", *flat(CRONJOB), *more))
    spec = job["spec"]["jobTemplate"]["spec"]
    assert spec["template"]["spec"]["containers"][0]["command"][-4:] == [*more[1:4], f"{more[4]}$"]
    assert spec["activeDeadlineSeconds"] > int(found["RuntimeMaxSec"][0])


@pytest.mark.parametrize(
    ("more", "reason"),
    [
        (("--metrcis", "a.yaml"), "No such option"),
        (("--max-duration", "9h"), "are not for here"),
        (("--confirm-within", "9"), "is not a duration"),
        (("--reason", "a\nExecStart=/b"), "printable letters only"),
    ],
)
def test_what_no_night_would_take_is_refused_by_day(more: tuple[str, ...], why: str) -> None:
    assert why in refused("systemd", "service", "phases.yaml", *flat(SERVICE), "--", *more)


def test_a_timer_makes_up_for_no_night() -> None:
    found = unit(printed("systemd", "timer", "--on-calendar", "Mon..Fri *-*-* 02:00"))
    assert (found["OnCalendar"], found["Persistent"]) == (["Mon..Fri *-*-* 02:00"], ["false"])


def test_nothing_that_systemd_would_read_otherwise_gets_into_a_unit() -> None:
    told = refused("systemd", "service", "a b.yaml", *flat(SERVICE), "--user", "x\nExecStart=/y")
    assert [line.partition(": ")[2] for line in told.splitlines()] == [
        "systemd would read this path otherwise: letters, digits and `_@+:,./-` only",
        "is no name of a user",
    ]
    assert "a%i.yaml': systemd would" in refused("systemd", "service", "a%i.yaml", *flat(SERVICE))
    told = refused("systemd", "timer", "--on-calendar", "daily\nPersistent=yes")
    assert told == r"--on-calendar 'daily\nPersistent=yes': write it like '*-*-* 02:00'"
    assert refused("systemd", "service", "a.yaml", *flat({**SERVICE, "--max-duration": "2"})) == (
        "--max-duration: `2` is not a duration: write it like 90s, 10m or 2h"
    )
