"""Statistics taken from scrapes that a run makes anyway (I10): API requests by verb and scope, and during a soak the
memory of each API server and etcd.

They are recorded as step facts rather than signals: no gate could use them, and signals would enlarge every journal and
report.
"""

import threading
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.state import RunState, Stage
from stressor.engine.looks import FactRecorder, RunObserver
from stressor.findings import by_verb, leaks
from stressor.probes import apiserver_metrics, etcd
from stressor.probes.apiserver_metrics import ApiScrape
from stressor.workloads import SOAK_KINDS, api, cpu

BY_VERB = frozenset({api.KIND, cpu.KIND})
MOST_WAITING = 36
"""Windows buffered for a step that has not started: two minutes of three servers."""
MOST_RECORDS = 120
"""Per step, whatever its length."""
LEAST_PERIOD_S = 10.0
"""API servers are not scraped more often than this."""


@dataclass(slots=True)
class Accounts:
    """Collects from the sampler threads, and writes to the journal only from the controller's thread."""

    now_s: Callable[[], float]
    fact: FactRecorder
    _lock: threading.Lock = field(default_factory=threading.Lock, init=False)
    _waiting: deque[tuple[float, Mapping[str, object]]] = field(
        default_factory=lambda: deque(maxlen=MOST_WAITING), init=False
    )
    _least: dict[tuple[str, str], float] = field(default_factory=dict, init=False)
    _since_s: float = field(default=0.0, init=False)

    def of_etcd(self, host: str, scrape: Callable[[float], bytes]) -> Callable[[float], bytes]:
        """Wrap `scrape` to track etcd's memory."""

        def read(deadline_s: float) -> bytes:
            page = scrape(deadline_s)
            self._holds(leaks.ETCD_PROGRAM, host, etcd.resident_bytes(page))
            return page

        return read

    def of_api(self, host: str, scrape: Callable[[float], ApiScrape | str]) -> Callable[[float], ApiScrape | str]:
        """Wrap `scrape` to track memory and requests. A scrape is timestamped when it is requested."""
        last: tuple[float, ApiScrape] | None = None

        def read(deadline_s: float) -> ApiScrape | str:
            nonlocal last
            at_s, page = self.now_s(), scrape(deadline_s)
            if isinstance(page, str):
                return page
            self._holds(leaks.APISERVER_PROGRAM, host, page.resident_bytes)
            if last is not None and (found := apiserver_metrics.by_verb(last[1], page)):
                with self._lock:
                    self._waiting.append((last[0], by_verb.build_verbs_fact(host, last[0], at_s, found)))
            last = at_s, page
            return page

        return read

    def watched(self, watch: RunObserver) -> RunObserver:
        """Wrap `observer` to record the facts that are due on each tick."""

        def keep(state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
            if isinstance(event, ev.Tick):
                self._keep_verbs(state)
                self._keep_memory(state, event.at_s)
            watch(state, event, effects)

        return keep

    def _holds(self, program: str, host: str, size_bytes: float | None) -> None:
        """Keep the minimum, because memory that the garbage collector returns is not a leak."""
        if size_bytes:
            with self._lock:
                key = program, host
                self._least[key] = min(size_bytes, self._least.get(key, size_bytes))

    def _keep_verbs(self, state: RunState) -> None:
        """Windows that began during a cool-down are held back as the next step's baseline."""
        begun = state.stage in (Stage.LOADING, Stage.PROVING, Stage.COOLING)
        if not begun or state.step.kind not in BY_VERB:
            return
        with self._lock:
            found = list(self._waiting)
            cooling = state.stage is Stage.COOLING
            later = [one for one in found if cooling and one[0] > state.stage_since_s]
            self._waiting = deque(later, MOST_WAITING)
        for one in found:
            if one not in later:
                self.fact(state.step.index, by_verb.API_VERBS_TOPIC, one[1])

    def _keep_memory(self, state: RunState, at_s: float) -> None:
        on = state.stage is Stage.LOADING and state.step.kind in SOAK_KINDS
        whole_s = state.step.warm_up_s + state.step.hold_s
        if on and at_s - self._since_s < max(LEAST_PERIOD_S, whole_s / MOST_RECORDS):
            return
        with self._lock:
            least, self._least, self._since_s = self._least, {}, at_s
        if on and least:
            self.fact(state.step.index, leaks.RESIDENT_BYTES_TOPIC, leaks.build_resident_bytes_fact(least))
