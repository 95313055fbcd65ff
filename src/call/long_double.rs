//! Fractions of 80 bits, in which `INCRBYFLOAT` and `HINCRBYFLOAT` reckon.
//!
//! ```text
//!   f64:      1 - 1.1 = -0.10000000000000009          53 bits
//!   80 bits:  1 - 1.1 = -0.1                          64 bits, and 17 decimals are printed
//!
//!   value = significand * 2^exponent                  the highest bit of the significand is 1, or all are 0
//! ```
//!
//! Redis uses the `long double` of x86-64; what clients see and store depends on it to the last digit. Here it is reckoned in whole numbers:
//! the same on every machine, and rounded once, to the nearest, ties to even, as IEEE 754 wants.
//!
//! Lives here: reading, adding, comparing, printing. Not here: other fractions (`answer`), which are f64.

use std::cmp::Ordering;
use std::fmt::Write as _;

/// A fraction with 64 bits of precision. Never infinite, never NaN.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LongDouble {
    is_negative: bool,
    significand: u64,
    exponent: i32,
}

/// Longest text that is read, in bytes. Redis' `MAX_LONG_DOUBLE_CHARS`, less the end.
const TEXT_BYTES_MAX: usize = 5 * 1024 - 1;
/// Exponents of the highest bit beyond which a number is infinite, or 0.
const HIGHEST_BIT: std::ops::RangeInclusive<i64> = -16445..=16383;
/// Decimals that are printed.
const DECIMALS: usize = 17;

impl LongDouble {
    /// C's `LDBL_MAX`.
    pub(crate) const LARGEST: Self =
        Self { is_negative: false, significand: u64::MAX, exponent: *HIGHEST_BIT.end() as i32 - 63 };

    /// Reads a whole text as `strtold` does, but for hexadecimal digits. `None` if it is no finite number.
    pub fn parse(text: &[u8]) -> Option<Self> {
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }
        let (is_negative, unsigned) = match text {
            [b'-', rest @ ..] => (true, rest),
            [b'+', rest @ ..] => (false, rest),
            rest => (false, rest),
        };
        let (number, power) = match unsigned.iter().position(|byte| matches!(byte, b'e' | b'E')) {
            Some(at) => (&unsigned[..at], parse_power(&unsigned[at + 1..])?),
            None => (unsigned, 0),
        };
        let point = number.iter().position(|&byte| byte == b'.');
        let (whole, decimals) = point.map_or((number, &b""[..]), |at| (&number[..at], &number[at + 1..]));
        if whole.is_empty() && decimals.is_empty() {
            return None;
        }
        if !whole.iter().chain(decimals).all(u8::is_ascii_digit) {
            return None;
        }
        let mut digits = Natural::default();
        let (mut group, mut factor) = (0, 1);
        for digit in whole.iter().chain(decimals) {
            (group, factor) = (group * 10 + u64::from(digit - b'0'), factor * 10);
            if factor == 10u64.pow(19) {
                digits.multiply_add(factor, group);
                (group, factor) = (0, 1);
            }
        }
        digits.multiply_add(factor, group);
        let power = power - decimals.len() as i64;
        if digits.is_zero() {
            return Some(Self { is_negative, ..Self::default() });
        }
        // Ten digits are more than 33 bits: what is that far away is beyond the range whatever the digits are.
        if !(-11_000..=5_000).contains(&power) {
            return None;
        }
        Self::quotient(is_negative, digits, power)
    }

    /// `digits * 10^power`, rounded.
    fn quotient(is_negative: bool, mut digits: Natural, power: i64) -> Option<Self> {
        let mut divisor = Natural::from(1);
        let scaled = if power < 0 { &mut divisor } else { &mut digits };
        for _ in 0..power.unsigned_abs() / 19 {
            scaled.multiply_add(10u64.pow(19), 0);
        }
        scaled.multiply_add(10u64.pow((power.unsigned_abs() % 19) as u32), 0);
        // The quotient is to have 66 or 67 bits, the lowest of them set if anything is left.
        let shift = 66 + divisor.bits() as i64 - digits.bits() as i64;
        if shift >= 0 {
            digits.shift_left(shift as usize)
        } else {
            divisor.shift_left(-shift as usize)
        }
        let mut quotient = 0u128;
        divisor.shift_left(67);
        for _ in 0..68 {
            quotient <<= 1;
            if digits.compare(&divisor) != Ordering::Less {
                digits.subtract(&divisor);
                quotient |= 1;
            }
            divisor.halve();
        }
        Self::rounded(is_negative, quotient << 1 | u128::from(!digits.is_zero()), -shift - 1)
    }

    /// The nearest to `number * 2^exponent`, whose lowest bit stands for all that were lost if there are more than 65.
    fn rounded(is_negative: bool, number: u128, exponent: i64) -> Option<Self> {
        if number == 0 {
            return Some(Self::default());
        }
        let zeros = number.leading_zeros();
        let number = number << zeros;
        let (mut significand, rest) = ((number >> 64) as u64, number as u64);
        let mut exponent = exponent - i64::from(zeros) + 64;
        if rest > 1 << 63 || (rest == 1 << 63 && significand & 1 == 1) {
            significand = significand.wrapping_add(1);
            if significand == 0 {
                (significand, exponent) = (1 << 63, exponent + 1);
            }
        }
        HIGHEST_BIT.contains(&(exponent + 63)).then_some(Self { is_negative, significand, exponent: exponent as i32 })
    }

    /// The same number. `None` if it is not finite.
    pub fn of(number: f64) -> Option<Self> {
        let bits = number.to_bits();
        let (biased, fraction) = ((bits >> 52 & 0x7ff) as i64, bits & ((1 << 52) - 1));
        let (significand, exponent) = if biased == 0 { (fraction, -1074) } else { (fraction | 1 << 52, biased - 1075) };
        if biased == 0x7ff { None } else { Self::rounded(number.is_sign_negative(), significand.into(), exponent) }
    }

    /// The sum. `None` if it is infinite.
    pub fn plus(self, other: Self) -> Option<Self> {
        let (large, small) = if self.size() >= other.size() { (self, other) } else { (other, self) };
        if small.significand == 0 {
            return Some(large);
        }
        // 62 bits are left behind the smaller of two numbers next to each other; what falls out of them leaves the lowest one set.
        let shift = (large.exponent - small.exponent) as u32;
        let (first, exact) = (u128::from(large.significand) << 62, u128::from(small.significand) << 62);
        let second = exact.checked_shr(shift).unwrap_or(0);
        let second = second | u128::from(second.checked_shl(shift).unwrap_or(0) != exact);
        let sum = if large.is_negative == small.is_negative { first + second } else { first - second };
        Self::rounded(large.is_negative, sum, i64::from(large.exponent) - 62)
    }

    pub(crate) const fn negated(self) -> Self {
        Self { is_negative: !self.is_negative, ..self }
    }

    /// The order of numbers, in which -0 equals 0.
    pub(crate) fn compare(self, other: Self) -> Ordering {
        match [self, other].map(|number| number.is_negative && number.significand != 0) {
            [false, false] => self.size().cmp(&other.size()),
            [true, true] => other.size().cmp(&self.size()),
            [is_negative, other_is_negative] => other_is_negative.cmp(&is_negative),
        }
    }

    fn size(self) -> (bool, i32, u64) {
        (self.significand != 0, self.exponent, self.significand)
    }

    /// Writes it with at most 17 decimals, no zeros behind them, never an exponent, and nothing as `0`.
    pub fn print(self, text: &mut String) {
        let start = text.len();
        if self.is_negative {
            text.push('-');
        }
        if self.exponent >= 0 {
            let mut whole = Natural::from(self.significand);
            whole.shift_left(self.exponent as usize);
            whole.print(text);
        } else {
            // 64 bits and the 57 of 10^17.
            let scaled = u128::from(self.significand) * 10u128.pow(DECIMALS as u32);
            let shift = self.exponent.unsigned_abs();
            let number = scaled.checked_shr(shift).unwrap_or(0);
            let rest = scaled - number.checked_shl(shift).unwrap_or(0);
            let half = 1u128.checked_shl(shift - 1).unwrap_or(u128::MAX);
            let number = number + u128::from(rest > half || (rest == half && number & 1 == 1));
            let one = 10u128.pow(DECIMALS as u32);
            _ = write!(text, "{}.{:017}", number / one, number % one);
            text.truncate(text.trim_end_matches('0').trim_end_matches('.').len());
        }
        if &text[start..] == "-0" {
            text.replace_range(start.., "0");
        }
    }
}

/// The number behind an `e`; one beyond any range where it is.
fn parse_power(text: &[u8]) -> Option<i64> {
    let (is_negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let power = digits.iter().fold(0, |power: i64, digit| (power * 10 + i64::from(digit - b'0')).min(1_000_000));
    Some(if is_negative { -power } else { power })
}

/// A whole number of any length, the lowest word first. Its highest word is not 0.
#[derive(Clone, Default)]
struct Natural(Vec<u64>);

impl From<u64> for Natural {
    fn from(number: u64) -> Self {
        Self(if number == 0 { Vec::new() } else { vec![number] })
    }
}

impl Natural {
    fn is_zero(&self) -> bool {
        self.0.is_empty()
    }

    fn bits(&self) -> usize {
        self.0.last().map_or(0, |word| 64 * self.0.len() - word.leading_zeros() as usize)
    }

    fn trim(&mut self) {
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
    }

    fn multiply_add(&mut self, factor: u64, mut carry: u64) {
        for word in &mut self.0 {
            let product = u128::from(*word) * u128::from(factor) + u128::from(carry);
            (*word, carry) = (product as u64, (product >> 64) as u64);
        }
        if carry > 0 {
            self.0.push(carry);
        }
    }

    fn shift_left(&mut self, bits: usize) {
        self.multiply_add(1 << (bits % 64), 0);
        if !self.is_zero() {
            self.0.splice(0..0, std::iter::repeat_n(0, bits / 64));
        }
    }

    fn halve(&mut self) {
        let mut carry = 0;
        for word in self.0.iter_mut().rev() {
            (*word, carry) = (*word >> 1 | carry << 63, *word & 1);
        }
        self.trim();
    }

    fn compare(&self, other: &Self) -> Ordering {
        self.0.len().cmp(&other.0.len()).then_with(|| self.0.iter().rev().cmp(other.0.iter().rev()))
    }

    /// Takes away what is not larger.
    fn subtract(&mut self, other: &Self) {
        let mut borrow = false;
        for (at, word) in self.0.iter_mut().enumerate() {
            let (less, first) = word.overflowing_sub(other.0.get(at).copied().unwrap_or(0));
            let (less, second) = less.overflowing_sub(borrow.into());
            (*word, borrow) = (less, first || second);
        }
        self.trim();
    }

    fn print(mut self, text: &mut String) {
        let mut groups = Vec::new();
        while !self.is_zero() {
            let mut rest = 0u128;
            for word in self.0.iter_mut().rev() {
                let number = rest << 64 | u128::from(*word);
                (*word, rest) = ((number / 10u128.pow(19)) as u64, number % 10u128.pow(19));
            }
            self.trim();
            groups.push(rest);
        }
        _ = write!(text, "{}", groups.pop().unwrap_or(0));
        groups.iter().rev().for_each(|group| _ = write!(text, "{group:019}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(first: &str, second: &str) -> String {
        let [first, second] = [first, second].map(|text| LongDouble::parse(text.as_bytes()).unwrap());
        let mut text = String::new();
        first.plus(second).unwrap().print(&mut text);
        text
    }

    /// Answers of redis-server 7.0.15 on x86-64.
    #[test]
    fn sums_are_those_of_redis_to_the_last_digit() {
        for (first, second, expected) in [
            ("1", "-1.1", "-0.1"),
            ("10.50", "0.1", "10.6"),
            ("5.0e3", "2.0e2", "5200"),
            ("0.1", "0.2", "0.3"),
            ("-1", "1", "0"),
        ] {
            assert_eq!(sum(first, second), expected, "{first} + {second}");
        }
    }

    #[test]
    fn what_is_no_number_is_refused_and_what_is_infinite_too() {
        for text in ["", "+", ".", "1.1.1", "e5", "1e", " 1", "1 ", "nan", "inf", "1e5000", "1e-6000", "1e99999999999999999999"]
        {
            assert_eq!(LongDouble::parse(text.as_bytes()), None, "{text}");
        }
        let largest = LongDouble::parse(b"1.18e4932").unwrap();
        assert_eq!(largest.plus(largest), None);
    }
}
