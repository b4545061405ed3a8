"""Supply the kubeconfig's current credential to every client and probe, and refresh it before it expires.

A refresh runs in its own thread, and requests keep using the old credential meanwhile. Without a valid credential a
request fails; it is never sent anonymously.
"""

import base64
import json
import math
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Protocol

from stressor.access.kube import exec_plugin
from stressor.access.kube.kubeconfig import parse_certificate_expiry, parse_token_expiry, read_pem
from stressor.access.kube.model import Credential, CredentialError, KubeLogin
from stressor.base.common import userfile
from stressor.base.common.concurrency import now_s

MIN_REFRESH_PERIOD_S = 1.0
"""Limits the runs of a plugin that fails, returns a cached token, or whose tokens a server keeps rejecting."""
TOKEN_FILE_PERIOD_S = 60.0
"""How often a token file is read again, as in client-go."""
MAX_IDLE_S = 300.0
"""A credential that no request has used for this long is refreshed only on demand."""
EXPIRY_MARGIN_S = 0.25
"""A credential that has less time left may expire before a request reaches the server."""
RENEWAL_LIMIT_S = 5.0
"""Some plugins, such as kubelogin, renew a token only after it has expired. A longer gap is reported."""
FIRST_FETCH_S = exec_plugin.LOGIN_DEADLINE_S + 5.0
"""Long enough for a plugin to reach its own deadline, which gives the better message."""


class CredentialSource(Protocol):
    """The credential of one identity. Thread-safe."""

    def get_credential(self, wait_s: float) -> Credential:
        """Return a valid credential. Wait up to `wait_s` only if there is none, or if it is about to expire.

        Raises CredentialError.
        """
        ...

    def replace_rejected(self, rejected: Credential, wait_s: float) -> Credential | None:
        """Start a refresh after HTTP 401. Return a different credential if one arrives within `wait_s`.

        Raises CredentialError if the refresh fails within that time.
        """
        ...


class StaticSource:
    """A credential that cannot be refreshed."""

    def __init__(self, credential: Credential) -> None:
        self._credential = credential

    def get_credential(self, wait_s: float) -> Credential:
        return self._credential

    def replace_rejected(self, rejected: Credential, wait_s: float) -> Credential | None:
        return None


class RefreshingSource:
    """Calls `fetch` again after half of the credential's remaining lifetime, after `max_age_s`, and after a 401.

    `fetch` takes whether this is the first call, and raises CredentialError. With `uses_timer`, the refresh does not
    wait for the next request, so that a slow plugin delays no request even after a pause.
    """

    def __init__(
        self, name: str, fetch: Callable[[bool], Credential], *, max_age_s: float = math.inf, uses_timer: bool = False
    ) -> None:
        self._name, self._fetch, self._max_age_s, self._uses_timer = name, fetch, max_age_s, uses_timer
        self._changed = threading.Condition()
        self._current: Credential | None = None
        self._error: str | None = None
        self._is_plugin_missing = False
        self._is_fetching = False
        self._fetch_count = 0
        self._timer: threading.Timer | None = None
        self._fetched_s = self._expires_s = self._refresh_s = self._used_s = -math.inf

    def get_credential(self, wait_s: float) -> Credential:
        """See CredentialSource."""
        with self._changed:
            self._used_s = now_s()
            end_s = self._used_s + wait_s
            self._start_refresh_if_due()
            self._wait_for_imminent_expiry(wait_s)
            self._changed.wait_for(lambda: self._has_valid_credential() or not self._is_fetching, end_s - now_s())
            if self._current is not None and self._has_valid_credential():
                return self._current
            message = self._error or f"{self._name} has not returned a credential within {wait_s:.3g} s"
            raise CredentialError(message, is_plugin_missing=self._is_plugin_missing)

    def replace_rejected(self, rejected: Credential, wait_s: float) -> Credential | None:
        """See CredentialSource. Other requests keep the rejected credential, because other servers may accept it."""
        end_s = now_s() + wait_s
        with self._changed:
            count = self._fetch_count
            if self._current == rejected and self._error is None:
                self._refresh_s = min(self._refresh_s, self._fetched_s + MIN_REFRESH_PERIOD_S)
            while self._current == rejected and self._fetch_count == count:
                self._start_refresh_if_due()
                if now_s() >= end_s:
                    return None
                self._changed.wait((end_s if self._is_fetching else min(end_s, self._refresh_s)) - now_s())
            if self._current != rejected:
                return self._current
            if self._error is not None:
                raise CredentialError(self._error)
            return None

    def _wait_for_imminent_expiry(self, wait_s: float) -> None:
        """Hold a request back rather than let it get a 401, and start the refresh at the moment of expiry."""
        expiring, lifetime_s = self._current, self._expires_s - now_s()
        if 0 < lifetime_s < min(EXPIRY_MARGIN_S, wait_s):
            self._changed.wait_for(lambda: self._current != expiring, lifetime_s)
            self._start_refresh_if_due()

    def _has_valid_credential(self) -> bool:
        return now_s() < self._expires_s

    def _start_refresh_if_due(self) -> None:
        if not self._is_fetching and now_s() >= self._refresh_s:
            try:
                threading.Thread(target=self._refresh, name="credential-refresh", daemon=True).start()
            except RuntimeError as error:
                self._record_failure(f"{self._name} could not be started: {error}", 0.0)
            else:
                self._is_fetching = True

    def _refresh(self) -> None:
        started_s, result = now_s(), f"{self._name} failed unexpectedly"
        credential, is_plugin_missing = None, False
        try:
            credential = self._fetch_credential()
        except CredentialError as error:
            result, is_plugin_missing = str(error), error.is_plugin_missing
        finally:
            with self._changed:
                self._is_fetching = False
                self._is_plugin_missing = is_plugin_missing
                self._fetch_count += 1
                self._changed.notify_all()
                if credential is None:
                    self._record_failure(result, now_s() - started_s)
                else:
                    self._record_credential(credential)

    def _fetch_credential(self) -> Credential:
        was_valid = self._current is not None and not has_expired(self._current)
        credential = self._fetch(self._fetch_count == 0)
        if was_valid and has_expired(credential):
            # The plugin read its cache just before the expiry. Only a call after the expiry renews the token.
            return self._fetch(False)
        return credential

    def _record_failure(self, message: str, took_s: float) -> None:
        """Pause for as long as the attempt took, so that callers in sequence do not each wait for a hung plugin."""
        self._error, self._refresh_s = message, now_s() + max(MIN_REFRESH_PERIOD_S, took_s)

    def _record_credential(self, credential: Credential) -> None:
        expiry = find_expiry(credential)
        lifetime_s = math.inf if expiry is None else expiry - time.time()
        self._current, self._error, self._fetched_s = credential, None, now_s()
        refresh_in_s = min(max(lifetime_s / 2, MIN_REFRESH_PERIOD_S), self._max_age_s, lifetime_s)
        if lifetime_s <= 0:
            # This machine's clock may be ahead, so the server decides.
            lifetime_s, refresh_in_s = math.inf, TOKEN_FILE_PERIOD_S
        self._expires_s = self._fetched_s + lifetime_s
        self._refresh_s = self._fetched_s + refresh_in_s
        if self._timer is not None:
            self._timer.cancel()
        if self._uses_timer and refresh_in_s < threading.TIMEOUT_MAX:
            self._timer = threading.Timer(refresh_in_s, self._refresh_unless_idle)
            self._timer.daemon = True
            with suppress(RuntimeError):  # Without a timer, the next request starts the refresh.
                self._timer.start()

    def _refresh_unless_idle(self) -> None:
        with self._changed:
            if now_s() - self._used_s < MAX_IDLE_S:
                self._start_refresh_if_due()


def has_expired(credential: Credential, *, for_s: float = 0.0) -> bool:
    """Return whether the credential expired at least `for_s` ago. False if that is unknown, as for an opaque token."""
    expiry = find_expiry(credential)
    return expiry is not None and expiry + for_s <= time.time()


def find_expiry(credential: Credential) -> float | None:
    """Return the stated expiry, or else the earliest one inside the token and the certificate."""
    if credential.expires_unix_s is not None:
        return credential.expires_unix_s
    token_expiry = parse_token_expiry(credential.authorization.removeprefix("Bearer "))
    certificate_expiry = parse_certificate_expiry(credential.client_pem) if credential.client_pem else None
    return min((at_s for at_s in (token_expiry, certificate_expiry) if at_s is not None), default=None)


_PLUGIN_SOURCES: dict[str, RefreshingSource] = {}
"""All clients of a process share one source for each plugin, so that the user logs in once."""


def open_credential_source(login: KubeLogin) -> CredentialSource:
    """Return the source for `login`, after its first credential has arrived.

    As in kubectl, a plugin runs only if the user has no other credential. Raises CredentialError if the plugin or the
    token file fails, and OSError or ValueError for other unusable credentials.
    """
    user, static = login.user, _read_static_credential(login.user)
    if path := user.get("tokenFile"):
        source = RefreshingSource(
            f"token file {path}", lambda _: _read_token_file(path, static), max_age_s=TOKEN_FILE_PERIOD_S
        )
    elif user.get("exec") and static == Credential():
        created = RefreshingSource(
            exec_plugin.describe_plugin(login),
            lambda is_first: exec_plugin.run_plugin(login, may_prompt=is_first),
            uses_timer=True,
        )
        source = _PLUGIN_SOURCES.setdefault(json.dumps([login.cluster, user["exec"]], sort_keys=True), created)
    else:
        return StaticSource(static)
    source.get_credential(FIRST_FETCH_S)
    return source


def _read_static_credential(user: Mapping[str, Any]) -> Credential:
    certificate, key = read_pem(user, "client-certificate"), read_pem(user, "client-key")
    authorization = ""
    if token := str(user.get("token") or "").strip():
        authorization = f"Bearer {token}"
    elif user.get("username"):
        authorization = "Basic " + base64.b64encode(f"{user['username']}:{user.get('password', '')}".encode()).decode()
    return Credential(authorization, certificate + b"\n" + key if certificate and key else b"")


def _read_token_file(path: str, static: Credential) -> Credential:
    try:
        token = userfile.read_bytes(path).decode("ascii", "replace").strip()
        if not token:
            raise ValueError("it is empty")
        return replace(static, authorization=f"Bearer {token}")
    except (OSError, ValueError) as error:
        raise CredentialError(f"token file {path} cannot be used: {error}") from None
