"""What is kept of the pages of metrics that a run reads anyway, beyond their signals: the requests
of each API server by verb and scope, and in a soak how much memory it and each etcd hold.

They are facts of the steps that are judged by them, and no signals: no gate could use them, and
every run would pay for them in its journal and on its page. Nobody is asked anything more (I10).
"""

import threading
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.state import RunState, Stage
from stressor.engine.looks import Fact, Watch
from stressor.findings import by_verb, leaks
from stressor.probes import apiserver_metrics, etcd
from stressor.probes.apiserver_metrics import ApiScrape
from stressor.workloads import SOAKS, api, cpu

BY_VERB = frozenset({api.KIND, cpu.KIND})
MOST_WAITING = 36
"""Windows that are kept for a step that has not begun: two minutes of three servers."""
MOST_RECORDS = 120
"""Of memory in one step, however long it is."""
LEAST_PERIOD_S = 10.0
"""Between two of them: an API server's page is read no more often."""


@dataclass(slots=True)
class Accounts:
    """Samplers' threads show it their pages; only the decider writes anything down."""

    now_s: Callable[[], float]
    fact: Fact
    _lock: threading.Lock = field(default_factory=threading.Lock, init=False)
    _waiting: deque[tuple[float, Mapping[str, object]]] = field(
        default_factory=lambda: deque(maxlen=MOST_WAITING), init=False
    )
    _least: dict[tuple[str, str], float] = field(default_factory=dict, init=False)
    _since_s: float = field(default=0.0, init=False)

    def of_etcd(self, host: str, scrape: Callable[[float], bytes]) -> Callable[[float], bytes]:
        """`scrape`, read over its shoulder."""

        def read(deadline_s: float) -> bytes:
            page = scrape(deadline_s)
            self._holds(leaks.ETCD, host, etcd.resident_bytes(page))
            return page

        return read

    def of_api(self, host: str, scrape: Callable[[float], ApiScrape | str]) -> Callable[[float], ApiScrape | str]:
        """The same for an API server. A page is as old as the question for it."""
        last: tuple[float, ApiScrape] | None = None

        def read(deadline_s: float) -> ApiScrape | str:
            nonlocal last
            at_s, page = self.now_s(), scrape(deadline_s)
            if isinstance(page, str):
                return page
            self._holds(leaks.API, host, page.resident_bytes)
            if last is not None and (found := apiserver_metrics.by_verb(last[1], page)):
                with self._lock:
                    self._waiting.append((last[0], by_verb.record(host, last[0], at_s, found)))
            last = at_s, page
            return page

        return read

    def watched(self, watch: Watch) -> Watch:
        """`watch`, and at each tick the facts that are due."""

        def keep(state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
            if isinstance(event, ev.Tick):
                self._keep_verbs(state)
                self._keep_memory(state, event.at_s)
            watch(state, event, effects)

        return keep

    def _holds(self, program: str, host: str, size_bytes: float | None) -> None:
        """The least counts: what a collector of garbage gives back is no leak."""
        if size_bytes:
            with self._lock:
                key = program, host
                self._least[key] = min(size_bytes, self._least.get(key, size_bytes))

    def _keep_verbs(self, state: RunState) -> None:
        """Windows that began in a cool-down wait for the next step, as the quiet before it."""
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
                self.fact(state.step.index, by_verb.TOPIC, one[1])

    def _keep_memory(self, state: RunState, at_s: float) -> None:
        on = state.stage is Stage.LOADING and state.step.kind in SOAKS
        whole_s = state.step.warm_up_s + state.step.hold_s
        if on and at_s - self._since_s < max(LEAST_PERIOD_S, whole_s / MOST_RECORDS):
            return
        with self._lock:
            least, self._least, self._since_s = self._least, {}, at_s
        if on and least:
            self.fact(state.step.index, leaks.TOPIC, leaks.record(least))
