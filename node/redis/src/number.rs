//! Formats and truncates floating-point numbers in the same way as Redis's C code.
//!
//! This module is pure: it uses no clock, randomness or I/O.

/// Formats `number` with enough digits to parse it again without loss.
pub(super) fn format_double(number: f64) -> String {
    format_significant_digits(number, 17)
}

/// Formats `number` with `digits` significant digits, like `printf("%.{digits}g")`.
pub(super) fn format_significant_digits(number: f64, digits: usize) -> String {
    if number.is_nan() {
        return if number.is_sign_negative() { "-nan" } else { "nan" }.to_owned();
    }
    let scientific = format!("{number:.*e}", digits - 1);
    // Infinity has no exponent.
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: isize = exponent.parse().unwrap_or(0);
    if (-4..digits.cast_signed()).contains(&exponent) {
        let decimals = (digits - 1).saturating_add_signed(-exponent);
        trim_trailing_zeros(&format!("{number:.decimals$}")).to_owned()
    } else {
        format!("{}e{exponent:+03}", trim_trailing_zeros(mantissa))
    }
}

fn trim_trailing_zeros(decimal: &str) -> &str {
    if decimal.contains('.') { decimal.trim_end_matches('0').trim_end_matches('.') } else { decimal }
}

/// Truncates `number` toward zero. NaN and out-of-range numbers become `i64::MIN`, as in Redis on x86-64.
pub(super) fn truncate_to_i64(number: f64) -> i64 {
    if number < i64::MAX as f64 { number as i64 } else { i64::MIN }
}
