//! Encodes a snapshot of metrics in the OpenMetrics text format.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

/// The label names and values that identify one sample of a metric.
pub(super) type MetricLabels = Vec<(&'static str, String)>;

/// The data of one histogram: the sum of all observations, and each bucket's upper bound and count. The
/// counts are not cumulative.
#[derive(Clone, Debug)]
pub(super) struct HistogramData {
    pub(super) sum: f64,
    pub(super) buckets: Vec<(f64, u64)>,
}

#[derive(Debug)]
enum MetricSamples {
    /// The samples of a counter metric. The encoder appends `_total` to the metric's name.
    Counters(Vec<(MetricLabels, f64)>),
    Gauges(Vec<(MetricLabels, f64)>),
    Histograms(Vec<(MetricLabels, HistogramData)>),
}

#[derive(Debug)]
struct Metric {
    name: &'static str,
    help: &'static str,
    samples: MetricSamples,
}

/// The metrics that were collected for one scrape.
#[derive(Debug, Default)]
pub(super) struct MetricsPage {
    metrics: Vec<Metric>,
}

impl MetricsPage {
    /// Adds a counter without labels. `name` must not include the `_total` suffix.
    pub(super) fn add_counter(&mut self, name: &'static str, help: &'static str, value: f64) {
        self.add_labeled_counter(name, help, vec![(MetricLabels::new(), value)]);
    }

    /// Adds a counter with one sample for each label set.
    pub(super) fn add_labeled_counter(
        &mut self,
        name: &'static str,
        help: &'static str,
        values: Vec<(MetricLabels, f64)>,
    ) {
        self.metrics.push(Metric { name, help, samples: MetricSamples::Counters(values) });
    }

    /// Adds a gauge without labels.
    pub(super) fn add_gauge(&mut self, name: &'static str, help: &'static str, value: f64) {
        self.add_labeled_gauge(name, help, vec![(MetricLabels::new(), value)]);
    }

    /// Adds a gauge with one sample for each label set.
    pub(super) fn add_labeled_gauge(
        &mut self,
        name: &'static str,
        help: &'static str,
        values: Vec<(MetricLabels, f64)>,
    ) {
        self.metrics.push(Metric { name, help, samples: MetricSamples::Gauges(values) });
    }

    /// Adds a histogram with one series for each label set.
    pub(super) fn add_labeled_histogram(
        &mut self,
        name: &'static str,
        help: &'static str,
        values: Vec<(MetricLabels, HistogramData)>,
    ) {
        self.metrics.push(Metric { name, help, samples: MetricSamples::Histograms(values) });
    }

    /// Renders the metrics in the OpenMetrics text format.
    pub(super) fn render(self) -> Result<String, fmt::Error> {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(self));
        let mut text = String::new();
        encode(&mut text, &registry)?;
        Ok(text)
    }
}

impl Collector for MetricsPage {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for Metric { name, help, samples } in &self.metrics {
            let kind = match samples {
                MetricSamples::Counters(_) => MetricType::Counter,
                MetricSamples::Gauges(_) => MetricType::Gauge,
                MetricSamples::Histograms(_) => MetricType::Histogram,
            };
            // The encoder appends a period to the help text.
            let metric_encoder = encoder.encode_descriptor(name, help, None, kind)?;
            match samples {
                MetricSamples::Counters(values) => {
                    encode_samples(metric_encoder, values, |value| ConstCounter::new(*value))?
                }
                MetricSamples::Gauges(values) => {
                    encode_samples(metric_encoder, values, |value| ConstGauge::new(*value))?
                }
                MetricSamples::Histograms(values) => {
                    encode_samples(metric_encoder, values, HistogramData::clone)?
                }
            }
        }
        Ok(())
    }
}

fn encode_samples<Value, Encoded: EncodeMetric>(
    mut encoder: MetricEncoder<'_>,
    samples: &[(MetricLabels, Value)],
    to_metric: impl Fn(&Value) -> Encoded,
) -> fmt::Result {
    for (labels, value) in samples {
        if labels.is_empty() {
            return to_metric(value).encode(encoder);
        }
        to_metric(value).encode(encoder.encode_family(labels)?)?;
    }
    Ok(())
}

impl EncodeMetric for HistogramData {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let count = self.buckets.iter().map(|(_, count)| count).sum();
        encoder.encode_histogram::<MetricLabels>(self.sum, count, &self.buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}
