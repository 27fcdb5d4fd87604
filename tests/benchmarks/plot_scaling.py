"""Draws throughput against nodes. Usage: plot_scaling.py CURVES_AS_JSON FILE"""

import json
import sys

from matplotlib import pyplot

pyplot.rcParams.update({"svg.fonttype": "none", "axes.spines.top": False, "axes.spines.right": False})
figure, axes = pyplot.subplots(figsize=(7, 3.4), layout="tight")
axes.plot([3, 12], [1, 4], ":", color="gray", label="Linear")
for (label, points), marker in zip(json.loads(sys.argv[1]).items(), "os^", strict=True):
    node_counts, throughputs = zip(*points, strict=True)
    axes.plot(node_counts, [it / throughputs[0] for it in throughputs], marker=marker, label=label)
axes.set(xlabel="Nodes in the region", ylabel="Throughput, relative to 3 nodes", xticks=[3, 6, 9, 12], ylim=0)
axes.legend(frameon=False, loc="upper left")
figure.savefig(sys.argv[2], metadata={"Date": None})
