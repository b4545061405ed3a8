"""Collect the facts for the `api-credentials` check. This runs the kubeconfig's credential plugin, if it has one."""

import time

from stressor.access.kube.credentials import FIRST_FETCH_S, CredentialSource, find_expiry, open_credential_source
from stressor.access.kube.kubeconfig import Kubeconfig, build_login, list_credential_expiries
from stressor.access.kube.model import Credential, CredentialError
from stressor.base.common.checks import CheckFinding
from stressor.base.errors import ConfigError
from stressor.load.preflight.checks import credentials


def check_api_credentials(kubeconfig: Kubeconfig, run_s: float) -> tuple[CheckFinding, ...]:
    """Check that the credentials outlast a run of at most `run_s`, or are refreshed during it."""
    expiries = list_credential_expiries(kubeconfig)
    if not expiries:
        return (credentials.report_no_credential(),)
    if [expiry.kind for expiry in expiries] == ["exec"]:
        return (_check_plugin(kubeconfig, run_s),)
    is_final, now_unix_s = len(expiries) == 1 and not kubeconfig.user.token_path, time.time()
    return tuple(
        credentials.report_rotated_token()
        if kubeconfig.is_in_cluster and (expiry.at_s is None or expiry.at_s > now_unix_s)
        else credentials.check_expiry(expiry.kind, expiry.at_s, now_unix_s=now_unix_s, run_s=run_s, is_final=is_final)
        for expiry in expiries
    )


def _check_plugin(kubeconfig: Kubeconfig, run_s: float) -> CheckFinding:
    try:
        login = build_login(kubeconfig)
        source = open_credential_source(login)
        credential = source.get_credential(FIRST_FETCH_S)
    except (ConfigError, CredentialError) as error:
        plugin = kubeconfig.user.exec
        is_missing = isinstance(error, CredentialError) and error.is_plugin_missing
        return credentials.report_failed_plugin(
            str(error), plugin.install_hint if plugin else "", is_missing=is_missing
        )
    return _check_renewal(login.user["exec"]["command"], source, credential, run_s)


def _check_renewal(command: str, source: CredentialSource, credential: Credential, run_s: float) -> CheckFinding:
    """Call the plugin again if its credential does not outlast the run, and warn unless the expiry moves."""
    expiry = find_expiry(credential)
    if expiry is None:
        return credentials.report_working_plugin(command)
    remaining_s = expiry - time.time()
    if remaining_s >= run_s + credentials.CLEANUP_MARGIN_S:
        return credentials.report_working_plugin(command)
    try:
        # The source leaves a second between two calls, so an expiry in whole seconds can move.
        renewed = source.replace_rejected(credential, FIRST_FETCH_S)
    except CredentialError as error:
        return credentials.report_unrenewed_credential(str(error), remaining_s, run_s)
    renewed_expiry = find_expiry(renewed or credential)
    if renewed_expiry is not None and renewed_expiry > expiry:
        return credentials.report_working_plugin(command)
    return credentials.report_unrenewed_credential(f"credential plugin {command} did not extend it", remaining_s, run_s)
