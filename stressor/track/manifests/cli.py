"""`stressor manifests`: print YAML, JSON and unit files for the user to apply."""

import os
import re
import shlex
import sys
from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any

import click
import yaml

from stressor.access.config.load_image import DEFAULT_REPOSITORY
from stressor.access.config.settings import resolve_settings
from stressor.base import shipped
from stressor.base.common.host_scripts import load_scripts
from stressor.base.common.parameters import Duration
from stressor.base.common.run_options import RunOptions
from stressor.base.common.run_parameters import read_options
from stressor.base.common.text import WIDTH, mask_url_credentials
from stressor.base.errors import ConfigError
from stressor.load.plan.suites import resolve_phase_file
from stressor.safety.storage.scratch import DEFAULT_SCRATCH_DIR
from stressor.track.manifests import monitoring, rbac, scheduling
from stressor.track.manifests.monitoring import render_dashboard
from stressor.track.manifests.rbac import ExtraPermissions, Manifest, RbacProfile
from stressor.track.nightly.validation import validate_nightly_options

_DNS_LABEL = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
"""An RFC 1123 label, as Kubernetes requires for namespaces."""
_CALENDAR = re.compile(r"[A-Za-z0-9*:,./~_ +-]+")
_nightly_args_argument = click.argument(
    "nightly_args", nargs=-1, metavar="[-- NIGHTLY_OPTIONS...]", help="Options to pass to `stressor nightly`."
)
_RBAC_HEADERS = {
    RbacProfile.READONLY: """\
# Read-only permissions for `stressor preflight`. This service account cannot
# run load, and preflight reports that.
""",
    RbacProfile.PPROF: """\
# Permissions for `stressor profile collect` only. `get` on nodes/proxy also
# allows running commands in every container, so this service account is in
# effect an administrator. Bind it only while you collect profiles.
""",
    RbacProfile.RUN: """\
# Permissions for `stressor run`, including cleanup. Each run creates a new
# namespace, and RBAC cannot match a name prefix. This service account can
# therefore create Jobs and pods in every namespace, with any service account
# there, list and delete every ConfigMap, and delete any namespace. Protect it
# like an administrator's credentials.
#
# The PriorityClass keeps the load from displacing other pods.
""",
}
_PROFILING_WARNING = """\
#
# WARNING: --profiling adds `get` on nodes/proxy, which also allows running
# commands in every container, without admission control. The suite regression
# needs it to profile a kubelet; without it, functions are not checked.
"""
_ROLE_COMMAND = "stressor manifests rbac --profile run --profiling"


@click.group()
def manifests() -> None:
    """Print RBAC, CronJob, systemd, alert and dashboard manifests, and an uninstall script.

    Nothing is applied. Review the output first.
    """


@manifests.command(name="rbac")
@click.option(
    "--profile",
    type=click.Choice([str(profile) for profile in RbacProfile]),
    default=str(RbacProfile.READONLY),
    show_default=True,
    help="Permission preset. readonly: for preflight. run: for runs. pprof: for `profile collect`.",
)
@click.option("--namespace", help="Existing namespace for the service account. By default, `stressor` is created.")
@click.option(
    "--profiling",
    is_flag=True,
    help="Add permissions for the profiles of the suite regression. Allows commands in every container.",
)
@click.option("--api-distributed", "api_pods", is_flag=True, help="Add permissions for phases of kind api_distributed.")
@click.option("--ceph", is_flag=True, help="Add permissions to query Ceph for the placement of volumes.")
@click.option(
    "--openshift",
    is_flag=True,
    help="Add permissions to read OpenShift cluster quotas, and to bind SCCs for host_path and host network.",
)
@click.option("--rancher", is_flag=True, help="Add Rancher's permission to set a namespace's Pod Security level.")
@click.option("--pull-secret", metavar="SOURCE", help="Add permissions for this pull secret: NAMESPACE/NAME or a file.")
def print_rbac(profile: str, namespace: str | None, **options: Any) -> None:
    """Print a service account with least-privilege roles.

    The `run` profile is close to administrator access. The header of the output explains why.

    \b
    Example:
      stressor manifests rbac --profile run --profiling | kubectl apply -f -
    """
    if namespace is not None:
        _validate_namespace(namespace)
    extras = ExtraPermissions(**options)
    rbac_profile = RbacProfile(profile)
    if extras.profiling and rbac_profile is not RbacProfile.RUN:
        raise ConfigError((f"--profiling extends the profile run, not {profile}: add --profile run",))
    header = _RBAC_HEADERS[rbac_profile] + (_PROFILING_WARNING if extras.profiling else "")
    click.echo(header + dump_manifests(rbac.build_rbac_manifests(rbac_profile, extras, namespace)), nl=False)


@manifests.command(name="cronjob")
@click.option("--image", required=True, help="Container image with stressor. None is published: build one.")
@click.option("--schedule", required=True, metavar="CRON", help="Cron schedule, such as '0 2 * * *' for 02:00.")
@click.option(
    "--time-zone", default="Etc/UTC", show_default=True, help="Time zone of the schedule, such as Europe/Berlin."
)
@click.option("--max-duration", required=True, metavar="DURATION", help="Time limit of each run, like 2h.")
@click.option("--why-in-pod", required=True, metavar="REASON", help="Why the tested cluster cannot kill this pod.")
@click.option("--namespace", default="stressor", show_default=True, help="Existing namespace for the CronJob.")
@click.option("--openshift", is_flag=True, help="The CronJob runs on OpenShift, which assigns the user and the group.")
@_nightly_args_argument
def print_cronjob(
    image: str,
    schedule: str,
    time_zone: str,
    max_duration: str,
    why_in_pod: str,
    namespace: str,
    openshift: bool,
    nightly_args: tuple[str, ...],
) -> None:
    """Print a CronJob that runs `stressor nightly` from another cluster.

    In the tested cluster, the load could kill the pod that monitors it. A run in a pod is therefore refused unless you
    state why that cannot happen. REASON is recorded in the report. For the whole setup, see `stressor docs schedule`.
    """
    _validate_namespace(namespace)
    _refuse_credentials((image, why_in_pod))
    options = scheduling.CronJobOptions(
        image,
        schedule,
        time_zone,
        namespace,
        _validate_reason(why_in_pod),
        _parse_max_duration(max_duration),
        _parse_nightly_args(nightly_args, scheduling.CONFIG_DIR, max_duration),
        openshift,
    )
    files = " ".join(f"--from-file={name}" for name in scheduling.SECRET_FILES)
    command = f"kubectl create secret generic stressor --namespace {namespace} {files}"
    header = (
        f"# The CronJob needs a Secret with these files:\n#  {command}\n"
        "# It runs the suite regression. For another suite, add --from-file=phases.yaml.\n"
        f"# The kubeconfig needs this role in the tested cluster:\n#  {_ROLE_COMMAND}\n"
    )
    click.echo(header + dump_manifests(scheduling.build_cronjob_manifests(options)), nl=False)


@manifests.group(name="systemd")
def systemd_group() -> None:
    """Print a systemd service and timer that run `stressor nightly`."""


@systemd_group.command("service")
@click.argument("phasefile", required=False, help="Phase file on the machine that runs the service, or a suite.")
@click.option("--inventory", required=True, help="Path of the Ansible inventory (YAML).")
@click.option("--max-duration", required=True, metavar="DURATION", help="Time limit of each run, like 2h.")
@click.option(
    "--user", default="stressor", show_default=True, help="User that runs the service. Must be able to read its files."
)
@_nightly_args_argument
def print_service(
    phasefile: str | None, inventory: str, max_duration: str, user: str, nightly_args: tuple[str, ...]
) -> None:
    """Print the service that runs PHASEFILE, by default the suite regression.

    Save it as /etc/systemd/system/NAME.service. It keeps its state in /var/lib/stressor. For the whole setup,
    see `stressor docs schedule`.
    """
    if phasefile is not None and phasefile.startswith("-"):
        # Without a PHASEFILE, Click takes the first option after `--` for it.
        nightly_args = (phasefile, *nightly_args)
        phasefile = None
    python, hosts = os.path.abspath(sys.executable), os.path.abspath(inventory)
    phases = None if phasefile is None else os.path.abspath(resolve_phase_file(phasefile))
    nightly = replace(_parse_nightly_args(nightly_args, os.getcwd(), max_duration), phasefile=phases)
    scheduling.validate_unit_values(filter(None, (python, phases, hosts, *scheduling.list_output_files(nightly))), user)
    options = scheduling.SystemdServiceOptions(python, hosts, _parse_max_duration(max_duration), user, nightly)
    header = (
        f"# The suite regression needs a kubeconfig with this role:\n#  {_ROLE_COMMAND}\n" if phases is None else ""
    )
    click.echo(header + scheduling.render_service_unit(options), nl=False)


@systemd_group.command("timer")
@click.option(
    "--on-calendar", required=True, metavar="TIME", help="systemd calendar expression, such as '*-*-* 02:00'."
)
def print_timer(on_calendar: str) -> None:
    """Print the timer for the service.

    Save it as /etc/systemd/system/NAME.timer, with the same NAME as the service. Check the schedule with
    `systemd-analyze calendar TIME`.
    """
    if _CALENDAR.fullmatch(on_calendar) is None:
        raise ConfigError((f"--on-calendar {on_calendar!a}: write it like '*-*-* 02:00'",))
    click.echo(scheduling.render_timer_unit(on_calendar), nl=False)


@manifests.command(name="alerts")
@click.option(
    "--missing-after",
    type=Duration(click.IntRange(1), "h"),
    default=monitoring.MISSING_AFTER_H,
    show_default=True,
    help="Alert when no run has ended for this long, in whole hours or like 8d.",
)
def print_alert_rules(missing_after: int) -> None:
    """Print Prometheus alert rules for the metrics of `stressor exporter`."""
    # Do not wrap lines: they contain commands that users copy.
    text = yaml.safe_dump(monitoring.build_alert_rules(missing_after), sort_keys=False, width=sys.maxsize)
    click.echo(text, nl=False)


@manifests.command(name="dashboard")
def print_dashboard() -> None:
    """Print a Grafana dashboard to import."""
    click.echo(render_dashboard(), nl=False)


@manifests.command(name="uninstall")
@click.option("--scratch-dir", default=DEFAULT_SCRATCH_DIR, show_default=True, help="The hosts' scratch_dir.")
def print_uninstall_script(scratch_dir: str) -> None:
    """Print a script that removes what stressor leaves on a host.

    It refuses while a run is not cleaned up, and only lists what a recovery or a restore of etcd has left.

    \b
    Example:
      stressor manifests uninstall | ssh HOST sudo sh
    """
    functions = (load_scripts("stressor.load.image", "runtime"), load_scripts("stressor.track.manifests", "uninstall"))
    # The call comes last, so that a script that is cut on its way does nothing.
    call = shlex.join(("uninstall", DEFAULT_REPOSITORY, scratch_dir))
    click.echo("\n".join(("root=", *functions, f"{call} </dev/null")))


def _validate_namespace(name: str) -> None:
    if _DNS_LABEL.fullmatch(name) is None:
        raise ConfigError((f"--namespace {name!a}: use lowercase letters, digits and `-`",))


def _validate_reason(text: str) -> str:
    if not text.strip():
        raise ConfigError(("--why-in-pod is empty: a run in a pod needs a reason",))
    return text


def _refuse_credentials(args: Sequence[str]) -> None:
    """A manifest or a unit has more readers than a secret may have. Raises ConfigError."""
    for previous, arg in pairwise(("", *args)):
        if previous == "--store" or arg.startswith("--store="):
            # Only the history's URL may name a user. Its setting refuses a password.
            resolve_settings(os.environ, flags={"history": arg.removeprefix("--store=")})
        elif mask_url_credentials([arg]) != (arg,):
            raise ConfigError(("a URL in the options has credentials, which the manifest would show: remove them",))


def _parse_nightly_args(args: tuple[str, ...], input_dir: str, max_duration: str) -> RunOptions:
    """Return the options of the scheduled command. Raises ConfigError now, instead of failing at the scheduled time."""
    from stressor.track.nightly.cli import nightly_command

    _refuse_credentials(args)
    try:
        options = read_options(nightly_command.make_context("nightly", list(args)), "nightly")
        if options.max_duration or options.inventory or options.detach or options.phasefile is not None:
            raise click.UsageError("PHASEFILE, --max-duration, --inventory and --detach cannot be passed after `--`")
        if not all(arg.isprintable() for arg in args):
            raise click.UsageError("use printable characters only")
        validate_nightly_options(options)
    except click.UsageError as error:
        raise ConfigError((f"invalid nightly options: {error.format_message()}",)) from error
    _validate_values(options)
    # A scheduler treats exit code 6 as a failure, so the first nights would fail only for want of a baseline.
    options = replace(options, max_duration=max_duration, pass_while_learning=True)
    return scheduling.resolve_nightly_paths(options, input_dir)


def _validate_values(options: RunOptions) -> None:
    """Call the parsers that `nightly` and its run will call. The files are on another machine, and are not read."""
    from stressor.access.prometheus.client import create_prometheus_client
    from stressor.access.prometheus.profile import parse_step_option
    from stressor.load.plan.overrides import parse_overrides
    from stressor.load.plan.service import parse_phase_names
    from stressor.load.plan.silence import parse_tolerated_silence
    from stressor.load.plan.soak_options import list_soak_settings
    from stressor.load.preflight.service import parse_accept_options
    from stressor.track.exporter.textfile import validate_textfile_path

    resolve_settings(os.environ, flags={"election_timeout": options.election_timeout_s, "image": options.image})
    parse_phase_names(options.phases)
    parse_overrides(options.soak_for, options.overrides)
    parse_tolerated_silence(options.tolerate_silence)
    parse_accept_options(options.accept)
    # The built-in soak stands in for the schedule's suite.
    list_soak_settings(options.churn, options.stages, shipped.get_data_dir("phases") / "soak.yaml")
    if options.prometheus is not None:
        create_prometheus_client(options.prometheus)
    if options.step is not None:
        parse_step_option(options.step)
    if options.textfile:
        # Only the name is checked: the directory is on the other machine too.
        validate_textfile_path(Path(Path(options.textfile).name))


def _parse_max_duration(max_duration: str) -> float:
    from stressor.load.plan.service import parse_max_duration

    seconds = parse_max_duration(max_duration)
    assert seconds is not None
    return seconds


def dump_manifests(documents: Iterable[Manifest]) -> str:
    """Serialize manifests to one YAML file for kubectl, preserving key order."""
    return yaml.safe_dump_all(documents, sort_keys=False, explicit_start=True, default_flow_style=None, width=WIDTH)
