"""Judges a history. To judge a recorded run again: python -m tests.endurance.checker DIRECTORY"""

import json
import sys
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.endurance.anomalies import Anomaly, Kind, find_anomalies
from tests.endurance.excuses import Excuse, find_excuse
from tests.endurance.history import Event, Request, Timeouts, read_journal

EXAMPLES_MAX = 3


@dataclass(frozen=True)
class Verdict:
    violations: list[Anomaly]
    excused: Counter[tuple[Kind, Excuse]]

    def __str__(self) -> str:
        lines = [f"{count:6} excused: {kind}: {excuse}" for (kind, excuse), count in sorted(self.excused.items())]
        groups = defaultdict[tuple[Kind, str], list[Anomaly]](list)
        for violation in self.violations:
            groups[violation.kind, violation.observation.site].append(violation)
        for (kind, site), violations in sorted(groups.items()):
            first_by_cookie = {it.observation.grant: it for it in reversed(violations)}
            lines.append(f"{len(violations):6} VIOLATIONS: {kind} on {site}, with {len(first_by_cookie)} cookies")
            for example in sorted(first_by_cookie.values(), key=lambda it: it.observation.sent_at)[:EXAMPLES_MAX]:
                requests = {*example.lineage[:2], *example.writes, *example.rivals[-2:], example.observation}
                lines += ["", *(f"{'':8}{_describe(it)}" for it in sorted(requests, key=lambda it: it.sent_at))]
        return "\n".join([*lines, f"{len(self.violations):6} violations in total"])


def check(requests: Sequence[Request], faults: Sequence[Event], timeouts: Timeouts) -> Verdict:
    ordered_faults = sorted(faults, key=lambda it: it.started_at)
    verdict = Verdict([], Counter())
    for anomaly in find_anomalies(requests, timeouts):
        if excuse := find_excuse(anomaly, ordered_faults):
            verdict.excused[anomaly.kind, excuse] += 1
        else:
            verdict.violations.append(anomaly)
    return verdict


def check_directory(directory: Path) -> Verdict:
    timeouts = Timeouts(**json.loads((directory / "timeouts.json").read_text()))
    requests = read_journal(directory / "requests.jsonl", Request)
    return check(requests, read_journal(directory / "faults.jsonl", Event), timeouts)


def _describe(request: Request) -> str:
    cookie = "no cookie" if request.grant is None else f"the cookie of #{request.grant}"
    shown = f"user {request.shown_user or 'nobody'}, note {request.shown_note}" if request.is_observation else "ok"
    action = f"{request.action} {request.user}".strip()
    period = f"{request.sent_at:.2f} to {request.received_at:.2f} s"
    return f"#{request.number}, {period}: {action} in {request.region} with {cookie}: {request.error or shown}"


if __name__ == "__main__":
    print(check_directory(Path(sys.argv[1])))
