//! Numbers with their units: sizes, durations and shares.
//!
//! Lives here: their syntax. Not here: the unit and the bounds of each option (`table`).

/// Digits only: no sign, no spaces.
pub(super) fn number(text: &str) -> Option<u64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

/// Bytes of a whole number with a unit. All units are powers of 1,024, as in memcached.
pub(super) fn size(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let unit = match text[digits.len()..].to_ascii_lowercase().as_str() {
        "" => 1,
        "k" | "kb" | "ki" | "kib" => 1 << 10,
        "m" | "mb" | "mi" | "mib" => 1 << 20,
        "g" | "gb" | "gi" | "gib" => 1 << 30,
        "t" | "tb" | "ti" | "tib" => 1 << 40,
        _ => return None,
    };
    number(digits)?.checked_mul(unit)
}

/// Milliseconds of one or more whole numbers, each with a unit: `500ms`, `1h30m`.
pub(super) fn duration_ms(mut text: &str) -> Option<u64> {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let mut total_ms = 0u64;
    loop {
        let (digits, rest) = text.split_at(text.find(|letter| !is_digit(letter))?);
        let (unit, rest) = rest.split_at(rest.find(is_digit).unwrap_or(rest.len()));
        let unit_ms = match unit {
            "ms" => 1,
            "s" => 1000,
            "m" => 60_000,
            "h" => 3_600_000,
            "d" => 86_400_000,
            _ => return None,
        };
        total_ms = total_ms.checked_add(number(digits)?.checked_mul(unit_ms)?)?;
        if rest.is_empty() {
            return Some(total_ms);
        }
        text = rest;
    }
}

/// The number of `1%` to `100%`.
pub(super) fn percent(text: &str) -> Option<u64> {
    number(text.strip_suffix('%')?).filter(|percent| (1..=100).contains(percent))
}
