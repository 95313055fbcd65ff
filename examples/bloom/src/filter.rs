//! The bytes of a Bloom filter: the same ones packed and in memory of their own.
//!
//! ```text
//!   | error rate 8 | expansion 4 |  layer  |  layer  | ..
//!                                  | capacity 8 | elements 8 | hashes 1 | bytes 4 | bits |
//! ```
//!
//! When the last layer has as many elements as it was made for, another one follows that is larger and errs half as often, so that all
//! together err no more than was asked for (Almeida et al., *Scalable Bloom Filters*).
//!
//! Lives here: reading, adding, growing. Not here: commands and keys (`lib`).

use std::any::Any;

use pbcache::call::Large;
use xxhash_rust::xxh3::xxh3_128;

const HEAD_BYTES: usize = 12;
const LAYER_HEAD_BYTES: usize = 21;
const HASHES_MAX: f64 = 64.0;

/// A filter as it lies somewhere, checked.
#[derive(Clone, Copy)]
pub struct View<'a>(&'a [u8]);

/// One layer.
#[derive(Clone, Copy)]
pub struct Layer<'a> {
    capacity: u64,
    items: u64,
    hashes: u8,
    bits: &'a [u8],
}

/// Takes so many bytes off the front.
fn take<'a, const N: usize>(rest: &mut &'a [u8]) -> Option<&'a [u8; N]> {
    let (taken, behind) = rest.split_first_chunk()?;
    *rest = behind;
    Some(taken)
}

impl<'a> Layer<'a> {
    /// The first layer of these bytes, which are behind it afterwards.
    fn read(rest: &mut &'a [u8]) -> Option<Self> {
        let [capacity, items] = [take(rest)?, take(rest)?].map(|bytes| u64::from_le_bytes(*bytes));
        let [hashes] = *take(rest)?;
        let length = u32::from_le_bytes(*take(rest)?) as usize;
        let (bits, behind) = rest.split_at_checked(length)?;
        *rest = behind;
        (capacity > 0 && hashes > 0 && !bits.is_empty()).then_some(Self { capacity, items, hashes, bits })
    }

    /// The places of an element's bits.
    fn places(self, hash: u128) -> impl Iterator<Item = usize> {
        let (first, step, count) = (hash as u64, (hash >> 64) as u64 | 1, 8 * self.bits.len() as u64);
        (0..self.hashes).map(move |number| (first.wrapping_add(step.wrapping_mul(number.into())) % count) as usize)
    }

    fn contains(self, hash: u128) -> bool {
        self.places(hash).all(|place| self.bits[place / 8] & (1 << (place % 8)) != 0)
    }
}

impl<'a> View<'a> {
    /// `None` if these bytes are no filter. Total: they may come from anywhere.
    pub fn new(bytes: &'a [u8]) -> Option<Self> {
        let view = Self(bytes);
        let mut rest = bytes.get(HEAD_BYTES..)?;
        let is_right = view.rate() > 0.0 && view.rate() < 1.0 && !rest.is_empty();
        while !rest.is_empty() {
            Layer::read(&mut rest)?;
        }
        is_right.then_some(view)
    }

    /// Its bytes.
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// A copy.
    pub fn to_filter(self) -> Filter {
        Filter { bytes: self.0.to_vec() }
    }

    fn rate(self) -> f64 {
        self.0.first_chunk().map_or(0.0, |bytes| f64::from_le_bytes(*bytes))
    }

    /// How much larger each layer is than the one before; 0 if there may be one only.
    pub fn expansion(self) -> u32 {
        self.0[8..].first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes))
    }

    /// Its layers, the first one first.
    pub fn layers(self) -> impl Iterator<Item = Layer<'a>> {
        let mut rest = &self.0[HEAD_BYTES..];
        std::iter::from_fn(move || Layer::read(&mut rest))
    }

    /// For how many elements all layers were made.
    pub fn capacity(self) -> u64 {
        self.layers().fold(0, |sum, layer| sum.saturating_add(layer.capacity))
    }

    /// How many elements were added.
    pub fn items(self) -> u64 {
        self.layers().fold(0, |sum, layer| sum.saturating_add(layer.items))
    }

    /// Whether an element was added, probably.
    pub fn contains(self, element: &[u8]) -> bool {
        let hash = xxh3_128(element);
        self.layers().any(|layer| layer.contains(hash))
    }
}

/// Why an element cannot be added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Full {
    /// The filter has as many as were reserved, and may not grow.
    Reserved,
    /// It would be longer than a value may be.
    TooLarge,
}

/// A filter in memory of its own.
#[derive(Default)]
pub struct Filter {
    bytes: Vec<u8>,
}

impl Filter {
    /// An empty one. `None` if it would be longer than so many bytes.
    pub fn new(rate: f64, capacity: u64, expansion: u32, bytes_max: usize) -> Option<Self> {
        let mut filter = Self { bytes: [&rate.to_le_bytes()[..], &expansion.to_le_bytes()].concat() };
        filter.grow(capacity, if expansion > 0 { rate / 2.0 } else { rate }, bytes_max).then_some(filter)
    }

    /// Adds an empty layer; false if the filter would be longer than so many bytes.
    fn grow(&mut self, capacity: u64, rate: f64, bytes_max: usize) -> bool {
        // The optimal size: the chance that a bit is set is one half.
        let bits_each = -rate.ln() / std::f64::consts::LN_2.powi(2);
        let hashes = (bits_each * std::f64::consts::LN_2).ceil().clamp(1.0, HASHES_MAX) as u8;
        let length = (capacity as f64 * bits_each / 8.0).ceil().max(1.0);
        let end = self.bytes.len() + LAYER_HEAD_BYTES;
        if !(length <= u32::MAX.into() && end as f64 + length <= bytes_max as f64) {
            return false;
        }
        self.bytes.reserve_exact(LAYER_HEAD_BYTES + length as usize);
        self.bytes.extend(capacity.to_le_bytes());
        self.bytes.extend([0; 8]);
        self.bytes.push(hashes);
        self.bytes.extend((length as u32).to_le_bytes());
        self.bytes.resize(end + length as usize, 0);
        true
    }

    /// As it is now.
    pub fn view(&self) -> View<'_> {
        View(&self.bytes)
    }

    /// Its bytes.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Adds an element. False if it was there, probably.
    ///
    /// # Errors
    /// Where it is new, and the filter is full.
    pub fn add(&mut self, element: &[u8], bytes_max: usize) -> Result<bool, Full> {
        let view = self.view();
        if view.contains(element) {
            return Ok(false);
        }
        let (layers, expansion, rate) = (view.layers().count() as i32, view.expansion(), view.rate());
        let Some(last) = view.layers().last() else { return Ok(false) };
        if last.items >= last.capacity {
            if expansion == 0 {
                return Err(Full::Reserved);
            }
            let capacity = last.capacity.saturating_mul(expansion.into());
            if !self.grow(capacity, rate / 2f64.powi(layers + 1), bytes_max) {
                return Err(Full::TooLarge);
            }
        }
        self.add_to_last(xxh3_128(element));
        Ok(true)
    }

    fn add_to_last(&mut self, hash: u128) {
        let Some(last) = self.view().layers().last() else { return };
        let (start, items) = (self.bytes.len() - last.bits.len(), last.items + 1);
        let places: Vec<usize> = last.places(hash).collect();
        for place in places {
            self.bytes[start + place / 8] |= 1 << (place % 8);
        }
        let items_at = start - LAYER_HEAD_BYTES + 8;
        self.bytes[items_at..items_at + 8].copy_from_slice(&items.to_le_bytes());
    }
}

impl Large for Filter {
    fn footprint_bytes(&self) -> usize {
        size_of::<Self>() + self.bytes.capacity()
    }

    fn packed_bytes(&self) -> usize {
        self.bytes.len()
    }

    fn pack(&self, put: &mut dyn FnMut(&[u8])) {
        put(&self.bytes);
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_element_is_forgotten_and_few_are_made_up() {
        let mut filter = Filter::new(0.01, 500, 2, 1 << 20).unwrap();
        (0..20_000u32).for_each(|number| _ = filter.add(&number.to_le_bytes(), 1 << 20).unwrap());
        assert!((0..20_000u32).all(|number| filter.view().contains(&number.to_le_bytes())));
        let wrong = (20_000..120_000u32).filter(|number| filter.view().contains(&number.to_le_bytes())).count();
        // One of a hundred was asked for.
        assert!(wrong < 1_100, "{wrong} of 100,000 were never added");
        assert!(filter.view().layers().count() > 4);
    }
}
