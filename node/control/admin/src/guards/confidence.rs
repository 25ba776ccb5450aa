//! Confidence bounds from Chernoff's inequality. The true value is beyond a bound with a probability of at most
//! `exp(-level)`. Unlike bounds from the normal distribution, these hold also for few requests and rates near 0 or 1.

/// Each step halves the error.
const STEPS: u32 = 40;

/// Lower and upper bound of a probability, of which `share` was seen in `trials`.
pub(super) fn share_bounds(share: f64, trials: f64, level: f64) -> (f64, f64) {
    let is_possible = |p: f64| trials * (term(share, p) + term(1.0 - share, 1.0 - p)) <= level;
    (last(share, 0.0, is_possible), last(share, 1.0, is_possible))
}

/// Lower and upper bound of the mean number of independent events, of which `count` were seen.
pub(super) fn count_bounds(count: f64, level: f64) -> (f64, f64) {
    let is_possible = |mean: f64| term(count, mean) - count + mean <= level;
    let beyond = 2.0 * count + 4.0 * level;
    (last(count, 0.0, is_possible), last(count, beyond, is_possible))
}

/// How strongly two shares, each with its trials, speak against one probability for both: the logarithm of the
/// likelihood ratio. It exceeds a level by chance about as seldom as a bound fails.
pub(super) fn divergence(one: (f64, f64), other: (f64, f64)) -> f64 {
    if one.1 <= 0.0 || other.1 <= 0.0 {
        return 0.0;
    }
    let both = (one.0 * one.1 + other.0 * other.1) / (one.1 + other.1);
    let part = |(share, trials): (f64, f64)| trials * (term(share, both) + term(1.0 - share, 1.0 - both));
    part(one) + part(other)
}

/// One term of the Kullback-Leibler divergence.
fn term(seen: f64, assumed: f64) -> f64 {
    if seen > 0.0 {
        seen * (seen / assumed).ln()
    } else {
        0.0
    }
}

/// The end of the possible values, on the way from one that is possible to `outside`.
fn last(mut inside: f64, mut outside: f64, is_possible: impl Fn(f64) -> bool) -> f64 {
    for _ in 0..STEPS {
        let middle = inside.midpoint(outside);
        if is_possible(middle) {
            inside = middle;
        } else {
            outside = middle;
        }
    }
    outside
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check((lower, upper): (f64, f64), expected: (f64, f64)) {
        let error = (lower - expected.0).abs() + (upper - expected.1).abs();
        assert!(error < 1e-6, "{lower} {upper}");
    }

    #[test]
    fn bounds_agree_with_the_closed_forms() {
        let edge = (-12.0_f64 / 100.0).exp();
        check(share_bounds(0.0, 100.0, 12.0), (0.0, 1.0 - edge));
        check(share_bounds(1.0, 100.0, 12.0), (edge, 1.0));
        let width = (1.0 - edge * edge).sqrt() / 2.0;
        check(share_bounds(0.5, 100.0, 12.0), (0.5 - width, 0.5 + width));
        check(count_bounds(0.0, 12.0), (0.0, 12.0));
    }
}
