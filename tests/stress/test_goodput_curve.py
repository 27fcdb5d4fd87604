"""Measures goodput against load. With `--screenshots docs/images`, it also draws the manual's picture."""

import json
from pathlib import Path

from tests.stress.regions import CONNECTIONS, start_control, start_region
from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.processes import run

SERIES = {"redis": "Sojourn, Redis port", "http": "Sojourn, HTTP", "grpc": "Sojourn, gRPC", "control": "Redis"}
FACTORS = (0.5, 1, 1.5, 2, 3)


def test_goodput_levels_off(binaries, tmp_path, pytestconfig):
    curves = {}
    for name, label in SERIES.items():
        with Cluster(binaries, tmp_path / name, eu=3) as cluster:
            load = start_control(cluster) if name == "control" else start_region(cluster, name)
            capacity = load.measure_capacity()
            curves[label] = [(it, load.run(8, it * capacity, workers=CONNECTIONS).goodput / capacity) for it in FACTORS]
            assert name == "control" or all(goodput >= 0.6 * min(factor, 1) for factor, goodput in curves[label])
    if directory := pytestconfig.option.screenshots:
        python = tools.venv("matplotlib==3.10.1")
        run(python, Path(__file__).with_name("plot.py"), json.dumps(curves), directory / "goodput.svg")
