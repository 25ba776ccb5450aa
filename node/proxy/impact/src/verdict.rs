//! Produces the overall verdict on a change, and lists what that verdict does not cover. A change that needs evidence is rated
//! harmless only if every node contributed, there were requests, and each of their effects has been shown to be harmless.

use crate::{
    cluster_sample::ClusterSample,
    effect::{Effect, Severity, What},
    findings::{Findings, Names, listed, share_of_requests},
    recent::WINDOW,
    sample::Weighted,
    sampler::SAMPLED_COMPLETELY,
};
use std::collections::BTreeSet;
use troop_api_types::impact::{AccessChange, FindingKind, Impact, SampleSize, Verdict};
use troop_stdx::counted;
use troop_traffic::ClusterLoad;

/// What the findings rest on.
pub(crate) struct Evidence<'a> {
    pub(crate) access: AccessChange,
    pub(crate) needs_consent: bool,
    /// Whether the sampled requests were only checked for losing their route.
    pub(crate) lacks_routers: bool,
    /// Whether requests of the changed consumers may be missing from the counts.
    pub(crate) lacks_consumers: bool,
    pub(crate) renames_consumer: bool,
    /// Plural descriptions of the kinds of entity that the change modifies but that could not be evaluated.
    pub(crate) unevaluated: Vec<String>,
    /// The request sample, reduced to the requests that the role can see. It is `None` if it was not collected.
    pub(crate) sample: Option<&'a ClusterSample>,
    /// Whether the verdict rests on the sample.
    pub(crate) is_replayed: bool,
    /// The nodes that have lost their recent requests in a restart, if the verdict depends on a route being idle.
    pub(crate) restarted: Vec<String>,
    /// Whether the verdict depends on a route being idle, although the counts of some nodes or routes are missing.
    pub(crate) lacks_routes: bool,
    pub(crate) load: Option<&'a ClusterLoad>,
    /// The number of counted requests on the routes that were searched for consumers, if any were.
    pub(crate) counted: Option<u64>,
    pub(crate) is_limited_to_role: bool,
}

impl Evidence<'_> {
    pub(crate) fn into_impact(self, findings: Findings, names: &Names<'_>) -> Impact {
        let size = self.size();
        let gaps = self.gaps(&findings, &size);
        let basis = format!(
            "{} of the last ten minutes on {}",
            counted(size.requests, "request"),
            counted(size.nodes, "node")
        );
        let mut caveats = self.remarks(&findings);
        let (verdict, summary) = if findings
            .effects()
            .any(|(effect, _)| effect.severity() == Severity::Harmful)
        {
            caveats.splice(0..0, gaps);
            let summary = match size.requests {
                0 => "the change would do harm".to_owned(),
                _ => format!("the change would do harm, judged by {basis}"),
            };
            (Verdict::Harmful, summary)
        } else if !gaps.is_empty() {
            // A roll-out compares how requests fare. It cannot see strangers who have not come yet.
            let would_tell = |(effect, requests): (&Effect, u64)| requests > 0 && is_open_question(effect);
            if findings.effects().any(would_tell) || !self.unevaluated.is_empty() {
                caveats.insert(
                    0,
                    "a roll-out (--rollout) would try the change on a part of the traffic".to_owned(),
                );
            }
            (
                Verdict::Unknown,
                format!("the impact is unknown: {}", gaps.join("; ")),
            )
        } else if self.is_replayed || self.counted.is_some() {
            (Verdict::Harmless, format!("no harm found, judged by {basis}"))
        } else if findings.effects().next().is_some() {
            (
                Verdict::Harmless,
                "no harm found: the change only widens access as listed".to_owned(),
            )
        } else {
            (
                Verdict::Harmless,
                "no harm found: none of the changed fields can make a request fail".to_owned(),
            )
        };
        let (findings, findings_omitted) = findings.into_list(names, size.requests);
        Impact {
            verdict,
            access: Some(self.access),
            needs_consent: Some(self.needs_consent),
            summary,
            findings,
            findings_omitted,
            caveats,
            sample: size,
        }
    }

    fn replayed(&self) -> Option<&ClusterSample> {
        self.sample.filter(|_| self.is_replayed)
    }

    fn size(&self) -> SampleSize {
        let mut size = SampleSize {
            window_seconds: WINDOW.as_secs(),
            ..SampleSize::default()
        };
        if let Some(sample) = self.sample {
            (size.requests, size.sampled) = (weight(sample.requests.iter()), sample.requests.len() as u64);
            size.nodes = sample.nodes;
            size.nodes_missing = [&sample.unreached[..], &sample.switched_off].concat();
        }
        if let Some((requests, load)) = self
            .counted
            .zip(self.load)
            .filter(|_| size.requests == 0 && !self.is_replayed)
        {
            size.requests = requests;
            size.nodes = load.nodes.iter().map(|node| 1 + node.edges.len() as u64).sum();
            size.nodes_missing.clone_from(&load.missing);
        }
        size
    }

    /// Lists the gaps in the evaluation. Any gap prevents the change from being rated harmless.
    fn gaps(&self, findings: &Findings, size: &SampleSize) -> Vec<String> {
        let mut gaps = Vec::new();
        let is_any_asked = match self.replayed() {
            Some(_) => size.nodes > 0 || size.nodes_missing.is_empty(),
            None => self.counted == Some(0) && self.load.is_some_and(|load| !load.nodes.is_empty()),
        };
        if size.requests == 0 && is_any_asked {
            gaps.push("no requests were seen in the last ten minutes".to_owned());
        }
        let (unreached, switched_off) = self
            .replayed()
            .map_or((&[][..], &[][..]), |one| (&one.unreached, &one.switched_off));
        if !unreached.is_empty() {
            gaps.push(format!("no sample came from {}", listed(unreached)));
        }
        if !switched_off.is_empty() {
            gaps.push(format!("request_sample is off on {}", listed(switched_off)));
        }
        if self.lacks_routes && unreached.is_empty() {
            gaps.push("a changed route looks idle, but the counts of requests are incomplete".to_owned());
        }
        if !self.restarted.is_empty() {
            let nodes = listed(&self.restarted);
            gaps.push(format!(
                "a changed route looks idle, but a restart has erased recent requests on {nodes}"
            ));
        }
        if let Some(load) = self
            .load
            .filter(|load| !load.missing.is_empty() && load.missing != unreached)
        {
            gaps.push(format!("no counts came from {}", listed(&load.missing)));
        } else if self.lacks_consumers {
            gaps.push("the counts may lack requests of the changed consumers".to_owned());
        }
        if self.access == AccessChange::Unknown {
            gaps.push("the effect on access cannot be computed".to_owned());
        }
        if self.lacks_routers {
            gaps.push("only access and lost routes were checked".to_owned());
        }
        let open = findings
            .effects()
            .map(|(effect, _)| effect)
            .filter(|effect| is_open_question(effect));
        if open.clone().any(|effect| effect.unchecked_subject().is_none()) {
            gaps.push("some requests depend on values that are not sampled".to_owned());
        }
        let subjects = Vec::from_iter(BTreeSet::from_iter(open.filter_map(Effect::unchecked_subject)));
        if !subjects.is_empty() {
            gaps.push(format!("{} could not be shown to be harmless", listed(&subjects)));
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
    fn remarks(&self, findings: &Findings) -> Vec<String> {
        let hint = |(effect, _): (&Effect, u64)| match &effect.what {
            What::Access(widening) if widening.access() > AccessChange::Wider => widening.hint(),
            What::Edited => Some(
                "what the services make of edited requests was not checked; a roll-out would tell".to_owned(),
            ),
            _ => None,
        };
        let mut remarks = Vec::from_iter(BTreeSet::from_iter(findings.effects().filter_map(hint)));
        if self.renames_consumer {
            remarks.push(
                "the services would get the new names of the consumers in their request headers".to_owned(),
            );
        }
        let Some(sample) = self.replayed() else {
            return remarks;
        };
        if self.is_limited_to_role {
            remarks.push("the shares and examples are those of the routes of this role".to_owned());
        }
        let total = weight(sample.requests.iter());
        if total > SAMPLED_COMPLETELY {
            remarks.push("shares are estimates, and rare requests may be missing from the sample".to_owned());
        }
        let cut = weight(sample.requests.iter().filter(|(request, _)| request.is_path_cut));
        if cut > 0 {
            remarks.push(format!(
                "{} were evaluated by the beginning of their long paths",
                share_of_requests(cut, total)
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

/// Returns whether it is unknown how the requests with this effect would fare.
fn is_open_question(effect: &Effect) -> bool {
    effect.severity() == Severity::Unknown && effect.kind() != FindingKind::UnknownAccess
}

fn weight<'s>(requests: impl Iterator<Item = &'s Weighted>) -> u64 {
    requests.map(|(_, weight)| weight).sum()
}
