//! Produces the overall verdict on a change, and lists what that verdict does not cover. A change is rated harmless
//! only if every node contributed a sample, the sample contains requests, and the outcome of every request could be
//! determined.

use crate::{
    cluster_sample::ClusterSample,
    findings::{listed, share_of_requests},
    recent::WINDOW,
    sample::Weighted,
    sampler::SAMPLED_COMPLETELY,
};
use troop_api_types::impact::{AccessChange, Finding, Impact, SampleSize, Verdict};
use troop_stdx::counted;

/// The evaluation results from which the verdict is derived.
#[derive(Default)]
pub(crate) struct Evidence {
    pub(crate) findings: Vec<Finding>,
    pub(crate) findings_omitted: u64,
    pub(crate) access: Option<AccessChange>,
    pub(crate) is_undecided: bool,
    /// Whether the sampled requests were only checked for losing their route.
    pub(crate) lacks_routers: bool,
    pub(crate) changes_address: bool,
    /// Plural descriptions of the kinds of entity that the change modifies but that could not be evaluated.
    pub(crate) unevaluated: Vec<String>,
    /// The request sample, reduced to the requests that the role can see. It is `None` if the change does not affect
    /// routing.
    pub(crate) sample: Option<ClusterSample>,
    pub(crate) is_limited_to_role: bool,
}

impl Evidence {
    pub(crate) fn into_impact(self) -> Impact {
        let size = self.size();
        let gaps = self.gaps();
        let basis = format!(
            "{} of the last ten minutes on {}",
            counted(size.requests, "request"),
            counted(size.nodes, "node")
        );
        let mut caveats = self.remarks();
        let (verdict, summary) = if self.findings.iter().any(|finding| finding.harmful) {
            caveats.splice(0..0, gaps);
            let summary = match size.requests {
                0 => "the change would do harm".to_owned(),
                _ => format!("the change would do harm, judged by {basis}"),
            };
            (Verdict::Harmful, summary)
        } else if !gaps.is_empty() {
            (
                Verdict::Unknown,
                format!("the impact is unknown: {}", gaps.join("; ")),
            )
        } else if self.sample.is_none() && !self.findings.is_empty() {
            (
                Verdict::Harmless,
                "no harm found: the change only admits clients that it names".to_owned(),
            )
        } else if self.sample.is_none() {
            let summary = "the change does not concern routes, services, plugins or targets";
            (Verdict::Harmless, summary.to_owned())
        } else {
            (Verdict::Harmless, format!("no harm found, judged by {basis}"))
        };
        Impact {
            verdict,
            access: self.access,
            summary,
            findings: self.findings,
            findings_omitted: self.findings_omitted,
            caveats,
            sample: size,
        }
    }

    fn size(&self) -> SampleSize {
        let mut size = SampleSize {
            window_seconds: WINDOW.as_secs(),
            ..SampleSize::default()
        };
        if let Some(sample) = &self.sample {
            (size.requests, size.sampled) = (weight(sample.requests.iter()), sample.requests.len() as u64);
            size.nodes = sample.nodes;
            size.nodes_missing = [&sample.unreached[..], &sample.switched_off].concat();
        }
        size
    }

    /// Lists the gaps in the evaluation. Any gap prevents the change from being rated harmless.
    fn gaps(&self) -> Vec<String> {
        let mut gaps = Vec::new();
        if let Some(sample) = &self.sample {
            let is_any_asked =
                sample.nodes > 0 || (sample.unreached.is_empty() && sample.switched_off.is_empty());
            if sample.requests.is_empty() && is_any_asked {
                gaps.push("no requests were seen in the last ten minutes".to_owned());
            }
            if !sample.unreached.is_empty() {
                gaps.push(format!("no sample came from {}", listed(&sample.unreached)));
            }
            if !sample.switched_off.is_empty() {
                gaps.push(format!(
                    "request_sample is off on {}",
                    listed(&sample.switched_off)
                ));
            }
        }
        if self.access == Some(AccessChange::Unknown) {
            gaps.push("it cannot be computed whether the change lets more clients in".to_owned());
        }
        if self.lacks_routers {
            gaps.push("only access and lost routes were checked".to_owned());
        }
        if self.is_undecided {
            gaps.push(
                "some requests depend on values that are not sampled, or on what a plugin does".to_owned(),
            );
        }
        if !self.unevaluated.is_empty() {
            gaps.push(format!(
                "changes of {} are not evaluated",
                listed(&self.unevaluated)
            ));
        }
        gaps
    }

    /// Lists caveats that apply to this evaluation whatever the verdict is.
    fn remarks(&self) -> Vec<String> {
        let Some(sample) = &self.sample else {
            return Vec::new();
        };
        let mut remarks = Vec::new();
        if self.is_limited_to_role {
            remarks.push("only requests to the routes of this role were evaluated".to_owned());
        }
        if self.changes_address {
            remarks.push("whether the new addresses respond was not tested".to_owned());
        }
        let total = weight(sample.requests.iter());
        if total > SAMPLED_COMPLETELY {
            remarks.push("shares are estimates, and rare requests may be missing from the sample".to_owned());
        }
        let cut = weight(sample.requests.iter().filter(|(request, _)| request.is_path_cut));
        if cut > 0 {
            let share = share_of_requests(cut, total);
            remarks.push(format!(
                "{share} were evaluated by the beginning of their long paths"
            ));
        }
        if !sample.started_lately.is_empty() && total > 0 {
            remarks.push(format!(
                "{} started less than ten minutes ago",
                listed(&sample.started_lately)
            ));
        }
        remarks
    }
}

fn weight<'s>(requests: impl Iterator<Item = &'s Weighted>) -> u64 {
    requests.map(|(_, weight)| weight).sum()
}
