//! Points, their distances, and the grid whose cells are ranges of scores.
//!
//! ```text
//!   column  x x x ..  26 bits of longitude     score  x y x y x y ..
//!   row     y y y ..  26 bits of latitude             |-----|  a cell of level 2: all scores with these four bits
//! ```
//!
//! Lives here: geometry. Not here: commands. Bounds, the earth's radius and the units are Redis's, so scores and distances are equal.

use std::f64::consts::FRAC_PI_2;
use std::ops::Range;

use arrayvec::ArrayVec;

use crate::call::{Fault, parse_double};

/// In degrees.
#[derive(Clone, Copy, Default)]
pub(super) struct Point {
    pub longitude: f64,
    pub latitude: f64,
}

impl Point {
    pub fn parse(longitude: &[u8], latitude: &[u8]) -> Result<Self, Fault> {
        let (longitude, latitude) = parse_double(longitude).zip(parse_double(latitude)).ok_or(Fault::NO_FLOAT)?;
        if longitude.abs() > LONGITUDE_MAX || latitude.abs() > LATITUDE_MAX {
            return Err(Fault::Text(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}")));
        }
        Ok(Self { longitude, latitude })
    }

    /// The middle of the score's cell. `ZADD` may have given any score.
    pub fn of_score(score: f64) -> Self {
        let middle = |bits: u64, bound: f64| {
            let index = (0..32).fold(0, |index, bit| index | (bits >> (2 * bit) & 1) << bit);
            let edge = |index: u64| -bound + index as f64 / cells(LEVEL_MAX) * (2.0 * bound);
            ((edge(index) + edge(index + 1)) / 2.0).clamp(-bound, bound)
        };
        Self { longitude: middle(score as u64 >> 1, LONGITUDE_MAX), latitude: middle(score as u64, LATITUDE_MAX) }
    }

    pub fn score(self) -> u64 {
        interleave(index(self.longitude, LONGITUDE_MAX, LEVEL_MAX), index(self.latitude, LATITUDE_MAX, LEVEL_MAX))
    }

    /// The standard text, whose latitudes reach the poles. Its last letter is always `0`, as in Redis.
    pub fn geohash(self) -> [u8; 11] {
        let bits = interleave(index(self.longitude, LONGITUDE_MAX, LEVEL_MAX), index(self.latitude, 90.0, LEVEL_MAX)) >> 2 << 5;
        std::array::from_fn(|place| b"0123456789bcdefghjkmnpqrstuvwxyz"[(bits >> (50 - 5 * place)) as usize & 31])
    }

    /// On a sphere, by the haversine formula.
    pub fn distance_m(self, other: Self) -> f64 {
        let half_sine = |from: f64, to: f64| ((to.to_radians() - from.to_radians()) / 2.0).sin();
        let (east, north) = (half_sine(self.longitude, other.longitude), half_sine(self.latitude, other.latitude));
        if east == 0.0 {
            return EARTH_RADIUS_M * (other.latitude.to_radians() - self.latitude.to_radians()).abs();
        }
        let narrowing = self.latitude.to_radians().cos() * other.latitude.to_radians().cos();
        2.0 * EARTH_RADIUS_M * (north * north + narrowing * east * east).sqrt().min(1.0).asin()
    }
}

/// An area around a centre, in metres.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Box { width: f64, height: f64 },
}

impl Shape {
    /// The distance of a point from the centre, if it lies within.
    pub fn distance_m(self, centre: Point, point: Point) -> Option<f64> {
        match self {
            Self::Circle { radius } => Some(centre.distance_m(point)).filter(|distance| *distance <= radius),
            Self::Box { width, height } => {
                let corner = Point { longitude: centre.longitude, latitude: point.latitude };
                let is_within = corner.distance_m(centre) <= height / 2.0 && point.distance_m(corner) <= width / 2.0;
                is_within.then(|| centre.distance_m(point))
            }
        }
    }

    /// The scores of the cells that the shape touches: the centre's and up to eight neighbours, in Redis's order of results.
    pub fn cover(self, centre: Point) -> ArrayVec<Range<u64>, 9> {
        let (east_m, north_m, corner_m) = match self {
            Self::Circle { radius } => (radius, radius, radius),
            Self::Box { width, height } => (width / 2.0, height / 2.0, width.hypot(height) / 2.0),
        };
        let north = (north_m / EARTH_RADIUS_M).to_degrees();
        let latitudes = [-north, north].map(|offset| (centre.latitude + offset).clamp(-LATITUDE_MAX, LATITUDE_MAX));
        // The shape spans the most longitude where it is nearest to a pole.
        let narrowing = latitudes[1].max(-latitudes[0]).to_radians().cos();
        let east = 2.0 * ((east_m / EARTH_RADIUS_M / 2.0).min(FRAC_PI_2).sin() / narrowing).min(1.0).asin().to_degrees();
        let longitudes = [centre.longitude - east, centre.longitude + east];

        let spans = |level| {
            let span = |ends: [f64; 2], middle, bound| {
                let [first, last, middle] = [ends[0], ends[1], middle].map(|degrees| index(degrees, bound, level));
                (middle, first - middle..=last - middle)
            };
            [span(longitudes, centre.longitude, LONGITUDE_MAX), span(latitudes, centre.latitude, LATITUDE_MAX)]
        };
        let is_enough = |level: &u32| spans(*level).iter().all(|(_, span)| *span.start() >= -1 && *span.end() <= 1);
        let level = (1..=usual_level(corner_m, centre.latitude)).rev().find(is_enough).unwrap_or(1);
        let [(column, columns), (row, rows)] = spans(level);

        let (mut ranges, shift, mask) = (ArrayVec::new(), 2 * (LEVEL_MAX - level), (1 << level) - 1);
        for (x, y) in [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)] {
            let first = interleave((column + x) & mask, (row + y) & mask) << shift;
            let range = first..first + (1 << shift);
            if columns.contains(&x) && rows.contains(&y) && !ranges.contains(&range) {
                ranges.push(range);
            }
        }
        ranges
    }
}

/// The level at which a cell is about as wide as a circle.
fn usual_level(radius_m: f64, latitude: f64) -> u32 {
    let halvings = (HALF_EQUATOR_M / radius_m).log2().ceil().clamp(0.0, 64.0) as u32;
    let coarser = 1 + u32::from(latitude.abs() > 66.0) + u32::from(latitude.abs() > 80.0);
    halvings.saturating_sub(coarser).clamp(1, LEVEL_MAX)
}

fn cells(level: u32) -> f64 {
    (1u64 << level) as f64
}

/// The column or row of a coordinate. Beyond the bounds it goes on counting.
fn index(degrees: f64, bound: f64, level: u32) -> i64 {
    ((degrees + bound) / (2.0 * bound) * cells(level)).floor() as i64
}

fn interleave(column: i64, row: i64) -> u64 {
    (0..32).fold(0, |bits, bit| bits | (column >> bit & 1) << (2 * bit + 1) | (row >> bit & 1) << (2 * bit)) as u64
}

/// The metres of a unit.
pub(super) fn parse_unit_m(word: &[u8]) -> Result<f64, Fault> {
    let units = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
    let unit = units.into_iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes()));
    unit.map(|(_, metres)| metres).ok_or(Fault::Line("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

const LEVEL_MAX: u32 = 26;
const LONGITUDE_MAX: f64 = 180.0;
/// The edge of the Web Mercator map.
const LATITUDE_MAX: f64 = 85.051_128_78;
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
const HALF_EQUATOR_M: f64 = 20_037_726.37;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::Random;

    /// Also near the poles and across the date line.
    #[test]
    fn the_cells_of_a_shape_hold_every_point_within_it() {
        let mut random = Random(27);
        let mut around = |middle: f64, reach: f64| middle + reach * (random.below(2_000_001) as f64 / 1e6 - 1.0);
        let mut found = 0;
        for round in 0..20_000 {
            let centre = Point { longitude: around(0.0, 179.999), latitude: around(0.0, 85.0) };
            let reach = 10f64.powf(around(-1.0, 3.5));
            let (width, height) = (around(reach, reach) * 1e5, around(reach, reach) * 1e5);
            let shape = if round % 2 == 0 { Shape::Circle { radius: width } } else { Shape::Box { width, height } };
            let cells = shape.cover(centre);
            for _ in 0..10 {
                let longitude = (around(centre.longitude, 2.0 * reach) + 180.0).rem_euclid(360.0) - 180.0;
                let score = Point { longitude, latitude: around(centre.latitude, reach).clamp(-85.05, 85.05) }.score();
                if shape.distance_m(centre, Point::of_score(score as f64)).is_some() {
                    found += 1;
                    assert_eq!(cells.iter().filter(|cell| cell.contains(&score)).count(), 1, "round {round}");
                }
            }
        }
        assert!(found > 20_000, "{found}");
    }
}
