"""Parses sys.argv[1] with the parser of Prometheus' Python client, checks what the format demands
of families and histograms, and prints each sample as: type, name, label values, value."""

import sys
from collections import defaultdict

from prometheus_client.metrics_core import Metric
from prometheus_client.parser import text_string_to_metric_families


def check_histogram(family: Metric) -> None:
    buckets: dict[str, list[tuple[float, float]]] = defaultdict(list)
    totals: dict[tuple[str, str], float] = {}
    for sample in family.samples:
        series = sample.labels.get("operation", "")
        if sample.name.endswith("_bucket"):
            buckets[series].append((float(sample.labels["le"]), sample.value))
        else:
            totals[series, sample.name.removeprefix(family.name)] = sample.value
    for series, pairs in buckets.items():
        bounds, counts = map(list, zip(*pairs))
        assert bounds == sorted(set(bounds)) and counts == sorted(counts), (family.name, series)
        assert pairs[-1] == (float("inf"), totals[series, "_count"]), (family.name, series)
        assert totals[series, "_sum"] >= 0, (family.name, series)


def main() -> None:
    families = list(text_string_to_metric_families(sys.argv[1]))
    assert len({family.name for family in families}) == len(families), "a family is split or repeated"
    for family in families:
        assert family.type in ("counter", "gauge", "histogram") and family.documentation, family.name
        series = [(sample.name, *sample.labels.values()) for sample in family.samples]
        assert len(set(series)) == len(series), family.name
        if family.type == "histogram":
            check_histogram(family)
        for names, sample in zip(series, family.samples):
            print(family.type, *names, f"{sample.value:g}")


main()
