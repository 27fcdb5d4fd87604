//! Parses durations, sizes, bandwidths and counts in flags and configuration files. Error messages list the
//! accepted units.

use std::time::Duration;

/// Parses a duration such as `40ms`, `1.5s`, `30m`, `12h` or `7d`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = split_number_and_unit(text);
    let unit_s = match unit {
        "us" => 1e-6,
        "ms" => 1e-3,
        "s" => 1.0,
        "m" => 60.0,
        "h" => 3600.0,
        "d" => 86_400.0,
        _ => return Err("expected a number with a unit (us, ms, s, m, h or d), for example 40ms".into()),
    };
    let value: f64 = number.parse().map_err(|_| format!("{number:?} is not a number"))?;
    Duration::try_from_secs_f64(value * unit_s).map_err(|_| "the duration is out of range".into())
}

/// Parses a bandwidth in bits per second, such as `500kbit`, `100mbit` or `1gbit`, and returns bytes per
/// second.
pub fn parse_bandwidth_bytes_per_second(text: &str) -> Result<u64, String> {
    let (number, unit) = split_number_and_unit(text);
    let unit_bits = match unit {
        "bit" => 1e0,
        "kbit" => 1e3,
        "mbit" => 1e6,
        "gbit" => 1e9,
        _ => {
            return Err("expected a number with a unit (bit, kbit, mbit or gbit), for example 100mbit".into());
        }
    };
    let value: f64 = number.parse().map_err(|_| format!("{number:?} is not a number"))?;
    let bytes = value * unit_bits / 8.0;
    if !(1.0..=1e12).contains(&bytes) {
        return Err("the bandwidth must be from 8bit to 8000gbit".into());
    }
    Ok(bytes as u64)
}

/// Parses a size such as `1048576`, `64MiB` or `1GB`, and returns the number of bytes.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    let (number, unit) = split_number_and_unit(text);
    let unit_bytes: u64 = match unit {
        "" | "B" => 1,
        "kB" => 1_000,
        "MB" => 1_000_000,
        "GB" => 1_000_000_000,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        _ => {
            return Err(
                "expected a number with a unit (B, kB, MB, GB, KiB, MiB or GiB), for example 64MiB".into()
            );
        }
    };
    let value: u64 = number.parse().map_err(|_| format!("{number:?} is not a whole number"))?;
    value.checked_mul(unit_bytes).filter(|bytes| *bytes > 0).ok_or_else(|| "the size is out of range".into())
}

/// Parses a count such as `2000`, `20k` or `1.5M`.
pub fn parse_count(text: &str) -> Result<u64, String> {
    let (number, unit) = split_number_and_unit(text);
    let multiplier = match unit {
        "" => 1.0,
        "k" | "K" => 1e3,
        "M" => 1e6,
        "G" => 1e9,
        _ => return Err("expected a number with an optional suffix (k, M or G), for example 20k".into()),
    };
    let value: f64 = number.parse().map_err(|_| format!("{number:?} is not a number"))?;
    let count = value * multiplier;
    if !(0.0..=1e15).contains(&count) || count.fract() != 0.0 {
        return Err("the count must be a whole number from 0 to 1000000G".into());
    }
    Ok(count as u64)
}

fn split_number_and_unit(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    (number.trim(), unit.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_durations() {
        assert_eq!(parse_duration("40ms"), Ok(Duration::from_millis(40)));
        assert_eq!(parse_duration("1.5s"), Ok(Duration::from_millis(1500)));
        assert_eq!(parse_duration("12h"), Ok(Duration::from_secs(43_200)));
        assert!(parse_duration("40").is_err());
        assert!(parse_duration("-1s").is_err());
        assert!(parse_duration("ms").is_err());
    }

    #[test]
    fn parses_sizes() {
        assert_eq!(parse_bytes("100"), Ok(100));
        assert_eq!(parse_bytes("64MiB"), Ok(64 << 20));
        assert_eq!(parse_bytes("2GB"), Ok(2_000_000_000));
        for wrong in ["0", "1.5MiB", "7 parsec", "", "99999999999GiB"] {
            assert!(parse_bytes(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn parses_counts() {
        assert_eq!(parse_count("2000"), Ok(2_000));
        assert_eq!(parse_count("1.5M"), Ok(1_500_000));
        for wrong in ["-1", "0.5", "2 m", "NaN", "inf", ""] {
            assert!(parse_count(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn parses_bandwidths() {
        assert_eq!(parse_bandwidth_bytes_per_second("100mbit"), Ok(12_500_000));
        assert_eq!(parse_bandwidth_bytes_per_second("1gbit"), Ok(125_000_000));
        assert!(parse_bandwidth_bytes_per_second("0mbit").is_err());
        assert!(parse_bandwidth_bytes_per_second("100").is_err());
    }
}
