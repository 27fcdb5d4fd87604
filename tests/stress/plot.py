"""Draws goodput against load. Usage: plot.py CURVES_AS_JSON FILE"""

import json
import sys

from matplotlib import pyplot, ticker

pyplot.rcParams.update({"svg.fonttype": "none", "axes.spines.top": False, "axes.spines.right": False})
figure, axes = pyplot.subplots(figsize=(7, 3.6), layout="tight")
axes.plot([0, 1, 3], [0, 1, 1], ":", color="gray", label="Ideal")
for (label, points), marker in zip(json.loads(sys.argv[1]).items(), "os^x", strict=True):
    axes.plot(*zip(*points, strict=True), marker=marker, label=label)
axes.set(xlabel="Offered load, relative to capacity", ylabel="Goodput, relative to capacity", xlim=0, ylim=0)
for axis in (axes.xaxis, axes.yaxis):
    axis.set_major_formatter(ticker.PercentFormatter(1))
axes.legend(frameon=False, loc="lower right")
figure.savefig(sys.argv[2], metadata={"Date": None})
