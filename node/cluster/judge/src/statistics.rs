//! The statistical test for comparing two failure rates: a likelihood-ratio test (G-test). Its result is the logarithm
//! of the likelihood ratio. By chance, the result exceeds a threshold `level` with a probability of about
//! `exp(-level)`, even for small samples.

/// The quantile of the normal distribution for a one-sided confidence of 95 %.
const Z_95: f64 = 1.645;
/// The "rule of three": if no event was observed, the expected number of events is below 3 with 95 % confidence.
const UNSEEN_MAX: f64 = 3.0;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Share {
    pub failures: f64,
    pub trials: f64,
}

impl Share {
    /// Creates a failure rate. `trials` is raised to at least `failures`, because a request and its failure may be
    /// counted in different seconds.
    pub fn of(failures: u64, trials: u64) -> Share {
        Share {
            failures: failures as f64,
            trials: trials.max(failures) as f64,
        }
    }

    pub fn value(self) -> f64 {
        if self.trials > 0.0 {
            self.failures / self.trials
        } else {
            0.0
        }
    }

    pub fn plus(self, other: Share) -> Share {
        Share {
            failures: self.failures + other.failures,
            trials: self.trials + other.trials,
        }
    }

    pub fn with_value(self, value: f64) -> Share {
        Share {
            failures: value.clamp(0.0, 1.0) * self.trials,
            ..self
        }
    }

    /// Returns the log-likelihood ratio of the G-test. A higher value is stronger evidence that the two failure rates differ.
    pub fn difference(self, other: Share) -> f64 {
        let both = self.plus(other).value();
        let term = |seen: f64, expected: f64| {
            if seen > 0.0 && expected > 0.0 {
                seen * (seen / expected).ln()
            } else {
                0.0
            }
        };
        let part = |share: Share| {
            term(share.failures, share.trials * both)
                + term(share.trials - share.failures, share.trials * (1.0 - both))
        };
        part(self) + part(other)
    }

    /// Returns the strength of the evidence that this rate exceeds `baseline` by more than a margin. The margin is
    /// needed because real failures come in bursts, which the test does not model. The rate must grow by the fraction
    /// `growth` of the baseline, and by at least `floor`. A baseline that is already high cannot grow that much, so the
    /// margin is capped at `growth / 2` of the success rate.
    pub fn rise_over(self, baseline: Share, growth: f64, floor: f64) -> f64 {
        let before = baseline.value();
        let limit = before + (growth * before).max(floor).min(growth / 2.0 * (1.0 - before));
        match self.value() > limit {
            true => self.difference(baseline.with_value(limit)),
            false => 0.0,
        }
    }
}

/// Returns an upper bound, with 95 % confidence, on how much the change has raised the failure rate. Each pair holds the rate of
/// one kind of failure with the change, and its baseline. `successes` is the number of successful requests with the change.
pub(crate) fn rise_max(pairs: impl Iterator<Item = (Share, Share)>, successes: u64) -> f64 {
    let (mut all, mut seen, mut expected, mut variance) = (0.0, 0.0, 0.0, 0.0);
    for (changed, baseline) in pairs {
        let usual = baseline.value() * changed.trials;
        let own_variance = changed.failures + usual * usual / baseline.failures.max(1.0);
        all += changed.failures;
        // A kind of failure that is clearly rarer with the change has not risen, and must not hide the rise of another kind.
        if changed.failures + Z_95 * own_variance.sqrt() > usual {
            seen += changed.failures;
            expected += usual;
            variance += own_variance;
        }
    }
    let excess = f64::max(seen - expected, 0.0) + Z_95 * variance.sqrt() + UNSEEN_MAX;
    f64::min(excess / (all + successes as f64), 1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_difference_is_half_of_the_g_statistic() {
        // The table (10, 20), (30, 140) has a G statistic of 3.5304.
        assert!((Share::of(10, 30).difference(Share::of(30, 170)) - 1.7652).abs() < 1e-3);
        assert_eq!(Share::of(5, 5).difference(Share::default()), 0.0);
    }

    #[test]
    fn only_a_rise_beyond_the_margin_counts_however_many_requests_there_are() {
        let rise =
            |before, after| Share::of(after, 100_000).rise_over(Share::of(before, 100_000), 0.5, 0.005);
        assert_eq!([rise(0, 400), rise(10_000, 14_000), rise(10_000, 0)], [0.0; 3]);
        assert!(
            [rise(0, 900), rise(10_000, 17_000), rise(90_000, 100_000)]
                .iter()
                .all(|level| *level > 12.0)
        );
    }

    #[test]
    fn without_failures_the_bound_is_the_rule_of_three() {
        assert_eq!(rise_max([].into_iter(), 60), 0.05);
        assert_eq!(rise_max([].into_iter(), 0), 1.0);
    }
}
