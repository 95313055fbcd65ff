//! Which seeds a run tries.
//!
//! | environment | seeds |
//! |---|---|
//! | none | an eighth of each test's seeds, and all that ever broke a law |
//! | `SIMULATION_FIRST=n` | the same, from `n` on: `tests/run` makes `n` from the commit, so that new code meets new seeds |
//! | `SIMULATION_SEEDS=n` | `n` for the largest test, the others in proportion |
//! | `SIMULATION_SEED=n` | this one alone |
//!
//! Lives here: the sample. Not here: what a seed stands for (`main`).

/// Seeds that once broke a law. A seed that fails is added here with its cure.
const FAILED_ONCE: &[u64] = &[
    12, 183, 970, 1863, 2837, 100_044, 5_153_322, 5_153_358, 6_289_152, 10_150_771, 12_813_296, 12_813_316, 31_014_066,
    31_022_131, 31_028_115, 34_008_156, 36_042_080, 36_044_013, 38_006_137, 38_012_054, 38_012_159, 38_213_602,
];
/// Seeds of the largest test in a whole run.
pub const WHOLE_COUNT: usize = 1000;

/// The seeds of a test that tries `count` of them in a whole run.
pub fn sample(count: usize) -> Vec<u64> {
    let failed_once = if number("SIMULATION_SEED").is_some() { &[] } else { FAILED_ONCE };
    [&fresh(count), failed_once].concat()
}

/// The same without the seeds that once broke a law.
pub fn fresh(count: usize) -> Vec<u64> {
    if let Some(seed) = number("SIMULATION_SEED") {
        return vec![seed];
    }
    let (first, whole) = (number("SIMULATION_FIRST").unwrap_or(0), WHOLE_COUNT as u64);
    let count = (count as u64 * number("SIMULATION_SEEDS").unwrap_or(whole / 8)).div_ceil(whole);
    (first..first + count).collect()
}

/// The first seed from `noted` on with which a planted mistake breaks its law. Few are tried, unless `SIMULATION_TRIES` says otherwise: a noted
/// seed that is out of date would cost minutes in silence.
pub fn first_that_breaks(law: &str, noted: u64, breaks: impl Fn(u64) -> bool) -> u64 {
    let tries = number("SIMULATION_TRIES").unwrap_or(50);
    let Some(seed) = (noted..noted + tries).find(|&seed| breaks(seed)) else {
        panic!(
            "none of {tries} seeds breaks the law {law}: search with SIMULATION_TRIES=3000 and --show-output, and note the new seed"
        );
    };
    println!("the law {law} is broken by seed {seed}");
    seed
}

pub fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is no number: {text}")))
}
