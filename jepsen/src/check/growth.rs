//! Whether a measured quantity, such as memory, still grows in the last third of a run.
//!
//! The check looks at floors, which are the lowest values of a stretch of time. Bursts of work and buffers that are
//! emptied now and then only add to a value for a while, but a leak lifts its floor.

use std::ops::Range;

/// The run is divided into nine equal parts, so that its last third has a beginning, a middle and an end.
const NINTHS: f64 = 9.0;
/// The floor of fewer samples than this says little.
const SAMPLES_PER_NINTH_MIN: usize = 3;

/// A time as a fraction of the run, from 0 to 1, and the value at that time.
pub type Point = (f64, f64);

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Trend {
    /// By how much the floor rises during the last third. It is negative if the floor falls.
    pub rise: f64,
    pub is_growing: bool,
}

/// Returns `None` if the last two thirds have too few samples. A rise of up to `tolerance` is not growth.
pub fn trend(points: &[Point], tolerance: f64) -> Option<Trend> {
    let values = |ninths: Range<u8>| {
        let times = f64::from(ninths.start) / NINTHS..f64::from(ninths.end) / NINTHS;
        let within = points.iter().filter(move |(time, _)| times.contains(time));
        within.map(|(_, value)| *value)
    };
    if (3..9).any(|ninth| values(ninth..ninth + 1).count() < SAMPLES_PER_NINTH_MIN) {
        return None;
    }
    let floor = |ninths: Range<u8>| values(ninths).fold(f64::INFINITY, f64::min);
    // The floors of the first and the last ninth of a third are two ninths apart.
    let rise = (floor(8..9) - floor(6..7)) * 1.5;
    // A buffer that is emptied only once in each third also rises for that long. However, it comes back to its old
    // floor, and stays near or below its old peak.
    let has_left_floor = floor(6..9) - floor(3..6) > tolerance / 2.0;
    let has_passed_peak = floor(8..9) - values(3..6).fold(f64::NEG_INFINITY, f64::max) > tolerance / 2.0;
    Some(Trend {
        rise,
        is_growing: rise > tolerance && (has_left_floor || has_passed_peak),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
    use troop_test_kit::seeds::seeds;

    const TOLERANCE: f64 = 1_000.0;

    /// What a quantity without a leak consists of.
    #[derive(Debug)]
    struct Shape {
        samples: u32,
        base: f64,
        /// The size of a cache, and the time at which it is full.
        cache: (f64, f64),
        /// The size of a buffer, and after how many samples it is emptied.
        buffer: (f64, u32),
        /// Up to this much is added to a tenth of the samples.
        burst: f64,
        /// Up to this much is added to every sample.
        noise: f64,
    }

    impl Shape {
        /// The buffer is emptied at least twice in each ninth of the run.
        fn random(random: &mut StdRng) -> Shape {
            let samples = random.random_range(120..1_500);
            let mut size = || TOLERANCE * [0.0, 0.5, 5.0, 50.0][random.random_range(0..4)];
            let (base, cache, buffer, burst) = (size(), size(), size(), size());
            Shape {
                samples,
                base,
                cache: (cache, random.random_range(0.01..0.66)),
                buffer: (buffer, random.random_range(2..=samples / 18)),
                burst,
                noise: random.random_range(0.0..TOLERANCE / 3.0),
            }
        }

        /// `leak` is what has leaked until a time.
        fn points(&self, random: &mut StdRng, leak: impl Fn(f64) -> f64) -> Vec<Point> {
            let ((cache, full_at), (buffer, period)) = (self.cache, self.buffer);
            let phase = random.random_range(0..period);
            let point = |index: u32| {
                let (time, filled) = (
                    f64::from(index) / f64::from(self.samples),
                    (index + phase) % period,
                );
                // A burst that hid the only empty moment of the buffer would lift the floor, as a leak does.
                let has_burst = filled != 0 && random.random_bool(0.1);
                let value = self.base
                    + cache * (time / full_at).min(1.0)
                    + buffer * f64::from(filled) / f64::from(period)
                    + f64::from(u8::from(has_burst)) * self.burst * random.random::<f64>()
                    + self.noise * random.random::<f64>();
                (time, value + leak(time))
            };
            (0..self.samples).map(point).collect()
        }
    }

    #[test]
    fn what_has_settled_before_the_last_third_does_not_grow() {
        for seed in seeds(300) {
            let random = &mut StdRng::seed_from_u64(seed);
            let shape = Shape::random(random);
            let found = trend(&shape.points(random, |_| 0.0), TOLERANCE).unwrap();
            assert!(!found.is_growing, "seed {seed}: {found:?} in {shape:?}");
        }
    }

    #[test]
    fn a_leak_of_twice_the_tolerance_in_each_third_is_found_and_measured() {
        for seed in seeds(300) {
            let random = &mut StdRng::seed_from_u64(seed);
            let (shape, per_third) = (Shape::random(random), TOLERANCE * random.random_range(2.0..20.0));
            let found = trend(&shape.points(random, |time| 3.0 * time * per_third), TOLERANCE).unwrap();
            let is_measured = (found.rise - per_third).abs() < per_third / 2.0;
            assert!(
                found.is_growing && is_measured,
                "seed {seed}: {found:?} instead of {per_third} in {shape:?}"
            );
        }
    }

    #[test]
    fn a_buffer_that_is_emptied_once_in_each_third_does_not_grow() {
        let mut rising = 0;
        for seed in seeds(300) {
            let random = &mut StdRng::seed_from_u64(seed);
            let mut shape = Shape::random(random);
            shape.cache.1 /= 2.0;
            shape.buffer.1 = random.random_range(shape.samples / 9..shape.samples / 3);
            let found = trend(&shape.points(random, |_| 0.0), TOLERANCE).unwrap();
            assert!(!found.is_growing, "seed {seed}: {found:?} in {shape:?}");
            rising += u32::from(found.rise > TOLERANCE);
        }
        assert!(rising >= 20, "only {rising} buffers rose in the last third");
    }

    fn sampled(value: impl Fn(f64) -> f64) -> Vec<Point> {
        let times = (0..180).map(|index| f64::from(index) / 180.0);
        times.map(|time| (time, value(time))).collect()
    }

    #[test]
    fn a_leak_that_begins_in_the_last_third_is_found() {
        let points = sampled(|time| (time - 0.75).max(0.0) * 20.0 * TOLERANCE);
        assert!(trend(&points, TOLERANCE).unwrap().is_growing);
    }

    #[test]
    fn a_gap_in_the_samples_leaves_the_trend_undecided() {
        let mut points = sampled(|_| 1.0);
        assert!(trend(&points, TOLERANCE).is_some());
        points.retain(|(time, _)| *time < 0.89);
        assert_eq!(trend(&points, TOLERANCE), None);
    }
}
