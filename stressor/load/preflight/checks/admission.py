"""Check admission of the run's objects, and namespaces left by earlier runs.

A dry run passes through the same webhooks and policies as a real creation, but needs an existing namespace. Acceptance
in a substitute namespace shows that nothing forbids the object everywhere; a rejection may be specific to that
namespace.
"""

from collections.abc import Iterator, Sequence

from stressor.access.kube import pod_changes
from stressor.access.kube.job import ENFORCE_LABEL, RUN_ID_PATTERN
from stressor.access.kube.metadata import describe_rejection_remedy
from stressor.access.kube.model import DryRunResult, PodChanges, RunNamespace
from stressor.base.common.checks import Check, CheckFinding, CheckLevel

ADMISSION_CHECK = "admission"
_ADMISSION = Check(ADMISSION_CHECK)
SUBSTITUTE_NAMESPACE = "default"
"""Namespace for dry runs, because the run's namespace does not exist yet."""
SECURITY_LEVELS = ("privileged", "baseline", "restricted")
"""Pod Security Admission levels, from least to most strict."""
_MAX_MESSAGE_CHARS = 400
_RANCHER_WEBHOOK = "rancher.cattle.io.namespaces"


def check_admission(security_level: str, dry_runs: Sequence[DryRunResult]) -> tuple[CheckFinding, ...]:
    """Evaluate dry runs. `security_level` is the level that the run's namespace requests.

    A rejection is FAIL. An undecided dry run is WARN: it cannot be fixed before the run, and load that is rejected
    later does not start.
    """
    if not dry_runs:
        remedy = "stressor preflight --only admission"
        return (_ADMISSION.fail_unknown("no dry run was made", remedy, code="admission-not-tested"),)
    findings: list[CheckFinding] = []
    for dry_run in _drop_repeated_rejections(dry_runs):
        findings += _check_dry_run(security_level, dry_run)
    # The pods of all phases usually get the same changes, which are reported once.
    return (*_check_security_level(security_level), *dict.fromkeys(findings))


def _drop_repeated_rejections(dry_runs: Sequence[DryRunResult]) -> Iterator[DryRunResult]:
    """One policy rejects the Job of every step. Keep the first of the rejections that differ only in the name."""
    reported: set[tuple[str, str]] = set()
    for dry_run in dry_runs:
        if dry_run.accepted is False:
            rejection = (dry_run.kind, dry_run.message.replace(dry_run.name, ""))
            if rejection in reported:
                continue
            reported.add(rejection)
        yield dry_run


def report_untested_pods() -> CheckFinding:
    reason = "what admission does to the load pods: these credentials may not create pods, even as a dry run"
    remedy = "apply the role from `stressor manifests rbac --profile run`"
    return _ADMISSION.warn_unknown(reason, remedy, code="pods-not-dry-run")


def check_waiting_pods(phases: Sequence[str], dry_runs: Sequence[DryRunResult]) -> tuple[CheckFinding, ...]:
    """Warn that the run would stop at one of `phases`, whose pods may wait for others to end."""
    if not phases:
        return ()
    for dry_run in dry_runs:
        if dry_run.pod_changes is None:
            continue
        if problem := pod_changes.describe_blocked_waiting_pods(dry_run.pod_changes):
            text = (
                f"in namespace {SUBSTITUTE_NAMESPACE}, {problem}:"
                f" if the run's pods get them too, it stops at phase {', '.join(phases)}"
            )
            return (_ADMISSION.warn(text, pod_changes.WAITING_PODS_REMEDY, code="sidecar-blocks-waiting-pods"),)
    return ()


def _check_security_level(requested: str) -> Iterator[CheckFinding]:
    text = f"the run's namespace enforces pod security level {requested}"
    if requested == SECURITY_LEVELS[-1]:
        yield _ADMISSION.ok(text)
    else:
        reason = "because a phase uses hostPath or hostNetwork"
        remedy = "use an emptyDir or storage_class instead of host_path, and `path: pod` for network load"
        yield _ADMISSION.warn(f"{text}, {reason}", remedy, code="privileged-namespace")


def _check_dry_run(requested: str, dry_run: DryRunResult) -> Iterator[CheckFinding]:
    subject = f"{dry_run.kind} {dry_run.name}" + (f" in {dry_run.namespace}" if dry_run.namespace else "")
    message = _shorten_message(dry_run.message)
    test_hint = f"run `kubectl create --dry-run=server` with a similar {dry_run.kind}"
    if dry_run.accepted is None:
        yield _ADMISSION.warn_unknown(
            f"the dry run of {subject} had no result: {message}", test_hint, code="dry-run-undecided"
        )
    elif not dry_run.accepted and dry_run.namespace == SUBSTITUTE_NAMESPACE:
        reason = f"{subject} was rejected in a substitute namespace, and the run's may reject it too: {message}"
        remedy = test_hint if dry_run.is_rewritten else describe_rejection_remedy(dry_run.kind)
        # Only a Job's code takes a phase out of a suite. The substitute's Pod Security level may reject a valid pod.
        code = "dry-run-rejected-in-substitute" if dry_run.kind == "Job" else "object-rejected-in-substitute"
        yield _ADMISSION.warn_unknown(reason, remedy, code=code)
    elif not dry_run.accepted and dry_run.kind == "Namespace" and _RANCHER_WEBHOOK in dry_run.message:
        remedy = (
            "Rancher allows Pod Security labels only with the verb updatepsa on projects.management.cattle.io: "
            "see `stressor manifests rbac --profile run --rancher`"
        )
        yield _ADMISSION.fail(f"{subject} is rejected: {message}", remedy, code="admission-rejected")
    elif not dry_run.accepted:
        remedy = describe_rejection_remedy(dry_run.kind)
        yield _ADMISSION.fail(f"{subject} is rejected: {message}", remedy, code="admission-rejected")
    else:
        yield from _check_accepted(requested, dry_run, subject)


def _check_accepted(requested: str, dry_run: DryRunResult, subject: str) -> Iterator[CheckFinding]:
    suffix = " (a substitute for the run's namespace)" if dry_run.namespace == SUBSTITUTE_NAMESPACE else ""
    findings = (*_check_level_change(requested, dry_run), *_report_warnings(dry_run, subject))
    if dry_run.pod_changes is not None:
        findings += tuple(_check_pod_changes(requested, dry_run.pod_changes))
    if dry_run.unknown_fields:
        text = f"in namespace {SUBSTITUTE_NAMESPACE}, {pod_changes.describe_unknown_fields(dry_run.unknown_fields)}"
        findings += (_ADMISSION.warn(text, pod_changes.UNKNOWN_FIELDS_REMEDY, code="admission-unknown-fields"),)
    yield from findings or (_ADMISSION.ok(f"{subject} is accepted{suffix}"),)


def _check_pod_changes(security_level: str, changes: PodChanges) -> Iterator[CheckFinding]:
    """Injection is often enabled per namespace, so it only warns. The run repeats the dry run in its own namespace."""
    where = f"in namespace {SUBSTITUTE_NAMESPACE}"
    if problem := pod_changes.describe_impossible_pull(changes):
        # AlwaysPullImages covers every namespace, but a policy may exempt the run's, which this dry run cannot see.
        remedy = (
            f"{pod_changes.REGISTRY_REMEDY}; if the policy exempts the stressor-* namespaces, run with"
            f" `--accept '{ADMISSION_CHECK}=REASON'`: the run checks its own namespace before any load"
        )
        yield _ADMISSION.fail(f"{where}, {problem}", remedy, code="local-image-pulled-always")
    elif changes.is_always_pulled:
        text = "admission sets imagePullPolicy: Always, so pod startup includes a request to the registry"
        remedy = "set stressor_load_image to a registry near the nodes that has no rate limit"
        yield _ADMISSION.warn(text, remedy, code="image-pulled-always")
    if changes.unrestricted_containers and security_level == "restricted":
        text = (
            f"{where}, admission adds containers that pod security level restricted rejects"
            f" ({', '.join(changes.unrestricted_containers)}): if the run's pods get them too, no load can start"
        )
        yield _ADMISSION.warn(text, pod_changes.OPT_OUT_REMEDY, code="sidecar-not-restricted")
    elif changes.added_containers:
        text = f"{where}, {pod_changes.describe_added_containers(changes)}"
        yield _ADMISSION.warn(text, pod_changes.OPT_OUT_REMEDY, code="sidecar-injected")
    if changes.resources:
        text = f"{where}, {pod_changes.describe_resource_changes(changes)}"
        remedy = "exempt the load pods from that webhook or policy; stressor_pod_labels can set a label that it honours"
        yield _ADMISSION.warn(text, remedy, code="resources-changed")


def _check_level_change(requested: str, dry_run: DryRunResult) -> Iterator[CheckFinding]:
    """Check whether a webhook changes the namespace's Pod Security level."""
    stored = dry_run.labels.get(ENFORCE_LABEL)
    if dry_run.kind != "Namespace" or stored == requested:
        return
    remedy = "kubectl get mutatingwebhookconfigurations"
    if stored not in SECURITY_LEVELS:
        text = f"admission leaves the namespace without a valid security level ({stored or 'label removed'})"
        yield _ADMISSION.warn(text, remedy, code="security-level-removed")
        return
    stricter = SECURITY_LEVELS.index(stored) > SECURITY_LEVELS.index(requested)
    text = f"admission changes the pod security level from {requested} to {stored}"
    text = f"{text}: load pods would be rejected" if stricter else text
    yield _ADMISSION.report(
        CheckLevel.FAIL if stricter else CheckLevel.WARN, text, remedy, code="security-level-changed"
    )


def _report_warnings(dry_run: DryRunResult, subject: str) -> Iterator[CheckFinding]:
    for warning in dict.fromkeys(dry_run.warnings):
        remedy = f"review the cluster's admission policies and `kubectl explain {dry_run.kind.lower()}`"
        yield _ADMISSION.warn(f"{subject}: {_shorten_message(warning)}", remedy, code="admission-warning")


def _shorten_message(text: str) -> str:
    """Collapse and truncate a webhook's message."""
    line = " ".join(text.split())
    return line if len(line) <= _MAX_MESSAGE_CHARS else f"{line[:_MAX_MESSAGE_CHARS]}..."


# Live Jobs from an earlier run may be generating load, which would distort the next run and which its abort would
# miss. A Terminating namespace blocks nothing, but shows a fault that is worth knowing before load is added.

LEFTOVER_RUNS_CHECK = "leftover-runs"
_LEFTOVER_RUNS = Check(LEFTOVER_RUNS_CHECK)


def check_leftover_runs(leftovers: Sequence[RunNamespace]) -> tuple[CheckFinding, ...]:
    """FAIL for a namespace with live Jobs, WARN for one without."""
    findings = tuple(_make_leftover_finding(leftover) for leftover in leftovers)
    return findings or (_LEFTOVER_RUNS.ok("no namespaces left from earlier runs"),)


def _make_leftover_finding(leftover: RunNamespace) -> CheckFinding:
    level = CheckLevel.FAIL if leftover.live_jobs else CheckLevel.WARN
    code = "leftover-live-jobs" if leftover.live_jobs else "leftover-namespace"
    return _LEFTOVER_RUNS.report(level, "; ".join(_describe_leftover(leftover)), _suggest_cleanup(leftover), code=code)


def _describe_leftover(leftover: RunNamespace) -> Iterator[str]:
    jobs = f"{leftover.live_jobs} live Jobs" if leftover.live_jobs else "no live Jobs"
    yield f"namespace {leftover.name} of run {leftover.run or '(unnamed)'}, {jobs}"
    if not leftover.terminating_since:
        return
    yield f"Terminating since {leftover.terminating_since}"
    if leftover.finalizers:
        yield f"blocked by finalizer {', '.join(leftover.finalizers)}"
    yield from leftover.conditions


def _suggest_cleanup(leftover: RunNamespace) -> str:
    """The label is untrusted, so it goes into a command only if it is a valid run ID."""
    if RUN_ID_PATTERN.fullmatch(leftover.run):
        return f"stressor cleanup --run {leftover.run}"
    return f"`kubectl get namespace {leftover.name} --output yaml`"
