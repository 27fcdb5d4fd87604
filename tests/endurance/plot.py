"""Draws a run's resources above its faults and operations. Usage: plot.py RUN_DIRECTORY FILE"""

import json
import sys
from pathlib import Path

from matplotlib import pyplot

PANELS = {
    "memory_mib": "Memory (MiB)",
    "disk_mib": "Disk (MiB)",
    "file_descriptors": "File descriptors",
    "records": "Records",
}
REGION_COLORS = {"eu": "tab:blue", "us": "tab:orange", "ap": "tab:green"}


def read(name):
    return [json.loads(line) for line in Path(sys.argv[1], f"{name}.jsonl").read_text().splitlines()]


def draw_resource(axes, samples, resource):
    # Each process has its own line, so a restart shows as a gap.
    for node, pid in sorted({(it["node"], it["pid"]) for it in samples}):
        own = [it for it in samples if it["pid"] == pid]
        region = node.split("-")[0]
        points = [it["at"] / 60 for it in own], [it[resource] for it in own]
        axes.plot(*points, color=REGION_COLORS[region], linewidth=0.8, alpha=0.8, label=region)
    axes.set(ylabel=PANELS[resource], ylim=0)
    axes.grid(axis="y", color="0.9")


def draw_events(axes, events, color):
    for name in sorted({it["name"] for it in events}, reverse=True):
        own = [it for it in events if it["name"] == name]
        widths = [(it["ended_at"] - it["started_at"]) / 60 for it in own]
        starts = [it["started_at"] / 60 for it in own]
        axes.barh(name.replace("_", " "), widths, left=starts, height=0.6, color=color, edgecolor=color, linewidth=0.5)


pyplot.rcParams.update({"svg.fonttype": "none", "axes.spines.top": False, "axes.spines.right": False, "font.size": 9})
heights = [1] * len(PANELS) + [2]
figure, (*panels, timeline) = pyplot.subplots(
    len(heights), sharex=True, figsize=(9, 10), height_ratios=heights, layout="constrained"
)
for panel, name in zip(panels, PANELS, strict=True):
    draw_resource(panel, read("samples"), name)
lines = {line.get_label(): line for line in panels[0].lines}
legend = [f"Nodes in {region}" for region in lines]
figure.legend(lines.values(), legend, frameon=False, ncols=len(lines), loc="outside upper center")
draw_events(timeline, read("operations"), "0.35")
draw_events(timeline, read("faults"), "tab:red")
timeline.set(xlabel="Minutes", xlim=0)
figure.savefig(sys.argv[2], metadata={"Date": None})
