//! Parses human-readable durations and latency ranges.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use crate::internal::plan::LatencyRange;

const DURATION_FORMAT_HINT: &str = "expected a number and a unit (us, ms, s, m, h or d), such as \"40ms\"";

/// Parses a duration such as `40ms`, `1.5s`, `30m`, `12h` or `7d` into microseconds.
pub(super) fn parse_duration_us(text: &str) -> Result<u64, String> {
    let end = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let unit_us = match unit {
        "us" => 1.0,
        "ms" => 1e3,
        "s" => 1e6,
        "m" => 60e6,
        "h" => 3_600e6,
        "d" => 86_400e6,
        _ => return Err(format!("invalid duration {text:?}: {DURATION_FORMAT_HINT}")),
    };
    let value: f64 =
        number.trim().parse().map_err(|_| format!("invalid duration {text:?}: {DURATION_FORMAT_HINT}"))?;
    let us = value * unit_us;
    if !(0.0..=1e15).contains(&us) {
        return Err(format!("{text:?} is out of range: a duration must be from 0s to 10000d"));
    }
    Ok(us.round() as u64)
}

/// Parses a duration such as `1.5s` into milliseconds, rounding down.
pub(super) fn parse_duration_ms(text: &str) -> Result<u64, String> {
    parse_duration_us(text).map(|us| us / 1_000)
}

/// A duration in milliseconds, deserialized from a string such as `1.5s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DurationMs(pub(super) u64);

impl<'de> Deserialize<'de> for DurationMs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        parse_duration_ms(&text).map(Self).map_err(D::Error::custom)
    }
}

/// A network latency, deserialized from a fixed value such as `40ms` or a range such as `30ms..50ms`. With a
/// range, each simulated message gets a random latency within it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LatencySpec(pub(super) LatencyRange);

impl<'de> Deserialize<'de> for LatencySpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let (shortest, longest) = text.split_once("..").unwrap_or((&text, &text));
        let latency_us_min = parse_duration_us(shortest).map_err(D::Error::custom)?;
        let latency_us_max = parse_duration_us(longest).map_err(D::Error::custom)?;
        if latency_us_min > latency_us_max {
            return Err(D::Error::custom(format!(
                "invalid range {text:?}: the shortest latency must come first"
            )));
        }
        Ok(Self(LatencyRange { latency_us_min, latency_us_max }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_durations_and_rejects_invalid_ones() {
        assert_eq!(parse_duration_us("40ms"), Ok(40_000));
        assert_eq!(parse_duration_ms("1.5s"), Ok(1_500));
        assert_eq!(parse_duration_ms("12h"), Ok(43_200_000));
        for invalid in ["40", "ms", "-1s", "1 week", "", "1e300d"] {
            assert!(parse_duration_us(invalid).is_err(), "{invalid}");
        }
    }
}
