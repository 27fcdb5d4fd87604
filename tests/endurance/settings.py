"""The options of a run, and the retention periods that follow from its duration."""

from dataclasses import dataclass
from pathlib import Path

from tests.endurance.history import Timeouts

PREVIOUS_RELEASE = "7983501e"
# A shorter run only tries out the harness: its schedule is incomplete, and its resources have no time to level off.
FULL_RUN_S = 45 * 60


@dataclass(frozen=True)
class Settings:
    binaries: Path
    old_binaries: Path
    duration_s: float
    seed: int
    # The faults and operations to leave out.
    without: frozenset[str]
    stays_on_previous_release: bool

    @property
    def is_full_run(self) -> bool:
        return self.duration_s >= FULL_RUN_S

    @property
    def pace(self) -> float:
        """The factor by which a short run shortens its periods."""
        return min(1, max(1 / 3, self.duration_s / FULL_RUN_S))

    @property
    def timeouts(self) -> Timeouts:
        return Timeouts(idle_s=round(180 * self.pace), absolute_s=round(420 * self.pace))

    @property
    def node_config(self) -> str:
        """The buffers are small enough to fill early, so that later growth is a leak. Some faults outlast the log."""
        return f"""
api.adopted_ids_allowed = true
engine.feed_bytes_max = "1MiB"
engine.final_bytes_max = "1MiB"
engine.log_age_ms_max = "{round(40 * self.pace)}s"
engine.log_memory_bytes_max = "1MiB"
engine.removal_margin_ms = "5s"
engine.sweep_interval_ms = "{round(30 * self.pace)}s"
membership.join_timeout_ms = "10m"
membership.partition_count = 16
replication.minority = "stop"
replication.release_after_ms = "10s"
store.cache_bytes = "1MiB"
"""
