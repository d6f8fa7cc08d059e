//! Parses durations in the syntax of Go.

use std::time::Duration;

/// Reads decimal numbers with units, such as `90s`, `1h30m` or `1.5h`. Zero needs no unit. A
/// negative time is zero: both switch a timer of etcd off.
pub(super) fn duration(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let (mut rest, mut nanos) = (text.strip_prefix(['+', '-']).unwrap_or(text), 0_u128);
    loop {
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, after) = rest.split_at(end);
        // The longer names come first: `ms` is not `m`.
        let (unit, after) =
            UNITS.iter().find_map(|(name, unit)| Some((*unit, after.strip_prefix(name)?)))?;
        nanos = nanos.checked_add(to_nanos(number, unit)?)?;
        rest = after;
        if rest.is_empty() {
            break;
        }
    }
    let time = Duration::from_nanos(u64::try_from(nanos).ok()?);
    Some(if text.starts_with('-') { Duration::ZERO } else { time.min(TIME_MAX) })
}

/// Converts a decimal number of a unit to nanoseconds, rounding down.
fn to_nanos(number: &str, unit: u64) -> Option<u128> {
    let (whole, part) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && part.is_empty() {
        return None;
    }
    let read = |digits: &str| if digits.is_empty() { Some(0) } else { digits.parse::<u64>().ok() };
    let part = &part[..part.len().min(DIGITS_MAX)];
    let scale = 10_u128.pow(u32::try_from(part.len()).ok()?);
    let unit = u128::from(unit);
    Some(u128::from(read(whole)?) * unit + u128::from(read(part)?) * unit / scale)
}

const UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("\u{3bc}s", 1_000),
    ("ms", 1_000_000),
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
];

/// Digits of a fraction that are read. Further ones are less than a nanosecond, even for hours.
const DIGITS_MAX: usize = 13;

/// A longer time means never, and could overflow a clock.
const TIME_MAX: Duration = Duration::from_hours(10 * 366 * 24);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_go() {
        for (text, time) in [
            ("0", Duration::ZERO),
            ("0s", Duration::ZERO),
            ("-1s", Duration::ZERO),
            ("876000h", TIME_MAX),
            ("5m", Duration::from_mins(5)),
            ("1h30m", Duration::from_mins(90)),
            ("1.5h", Duration::from_mins(90)),
            (".5s", Duration::from_millis(500)),
            ("1.s", Duration::from_secs(1)),
            ("500us", Duration::from_micros(500)),
            ("1\u{b5}s1\u{3bc}s", Duration::from_micros(2)),
            ("5000000000ns", Duration::from_secs(5)),
            ("59s1000ms", Duration::from_mins(1)),
            ("0.3333333333333333333333s", Duration::from_nanos(333_333_333)),
        ] {
            assert_eq!(duration(text), Some(time), "{text}");
        }
        for wrong in ["", "5", "m", ".s", "--1s", "1.2.3s", "5 s", "1d", "99999999999999999999s"] {
            assert_eq!(duration(wrong), None, "{wrong}");
        }
    }
}
