"""Check that the kubeconfig's credentials outlast the run, or are refreshed during it.

Abort does not need them. Starting Jobs, watching the API servers and cleaning up do.
"""

from datetime import UTC, datetime

from stressor.base.common.checks import Check, CheckFinding, CheckLevel
from stressor.safety.cluster.api_checks import CREDENTIAL_REMEDY

NAME = "api-credentials"
_CHECK = Check(NAME)
CLEANUP_MARGIN_S = 600.0
"""Time after the run's worst-case end in which results are read and the namespace is deleted."""
_REMEDY = "renew the credential in the kubeconfig, or shorten the run"


def check_expiry(
    kind: str, expires_unix_s: float | None, *, now_unix_s: float, run_s: float, is_final: bool
) -> CheckFinding:
    """Check one credential against a run of at most `run_s`.

    `expires_unix_s` is None if the credential does not state its expiry. `is_final` is false if the kubeconfig has
    another credential, or a token file that may be renewed.
    """
    if expires_unix_s is None:
        return _CHECK.skip(f"the {kind} credential does not state its expiry")
    when = datetime.fromtimestamp(max(expires_unix_s, 0.0), UTC).strftime("%Y-%m-%d %H:%M UTC")
    remaining_s, level = expires_unix_s - now_unix_s, CheckLevel.FAIL if is_final else CheckLevel.WARN
    if remaining_s <= 0.0:
        remedy = "renew the credential in the kubeconfig"
        return _CHECK.report(level, f"the {kind} expired at {when}", remedy, code="credential-expired")
    if remaining_s >= run_s + CLEANUP_MARGIN_S:
        return _CHECK.ok(f"the {kind} is valid until {when}")
    text = f"the {kind} expires in {remaining_s / 60:.0f} min, at {when}"
    if remaining_s < run_s:
        return _CHECK.report(
            level, f"{text}; the run may take {run_s / 60:.0f} min", _REMEDY, code="credential-expires-during-run"
        )
    return _CHECK.warn(
        f"{text}, possibly before clean-up has finished", _REMEDY, code="credential-expires-before-cleanup"
    )


def report_no_credential() -> CheckFinding:
    return _CHECK.skip("the kubeconfig sends no credential")


def report_rotated_token() -> CheckFinding:
    return _CHECK.ok("the kubelet rotates the service account's token, which is read again before it expires")


def report_working_plugin(command: str) -> CheckFinding:
    return _CHECK.ok(f"credential plugin {command} works, and runs again before its credential expires")


def report_unrenewed_credential(problem: str, remaining_s: float, run_s: float) -> CheckFinding:
    """This only warns: a session that ends looks the same as a cached token that is renewed once it has expired."""
    text = (
        f"the credential expires in {max(remaining_s, 0.0) / 60:.0f} min, and the run and its clean-up may take "
        f"{(run_s + CLEANUP_MARGIN_S) / 60:.0f} min; on a second call, {problem}"
    )
    remedy = "unless the plugin renews it at expiry without a prompt, start a longer session or shorten the run"
    code = "credential-expires-during-run" if remaining_s < run_s else "credential-expires-before-cleanup"
    return _CHECK.warn(text, remedy, code=code)


def report_failed_plugin(problem: str, install_hint: str, *, is_missing: bool) -> CheckFinding:
    """The kubeconfig's `installHint` applies only to a plugin that is missing."""
    hint = " ".join(install_hint.split()) if is_missing else ""
    return _CHECK.fail_unknown(problem, hint or CREDENTIAL_REMEDY, code="api-credential-failed")
