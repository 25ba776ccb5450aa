//! Prometheus's text format.
//!
//! All samples of a family are written together, whatever the order in which they were added. Label values
//! are escaped: some of them come from clients.

use crate::metric::{Kind, Metric};
use std::{
    borrow::Cow,
    fmt::{self, Display, Write as _},
    iter,
};

#[derive(Debug, Default)]
pub struct Exposition {
    families: Vec<Family>,
    current: usize,
}

#[derive(Debug)]
struct Family {
    name: &'static str,
    kind: Kind,
    help: &'static str,
    /// The samples, one per line, without the family's name at the start of each line.
    samples: String,
    pages: Vec<Pages>,
}

/// Adds the next samples of a family, and returns whether more follow.
struct Pages(Box<dyn FnMut(&mut Exposition) -> bool + Send + Sync>);

impl fmt::Debug for Pages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pages")
    }
}

/// The labels of a sample, as pairs of name and value.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

impl Exposition {
    /// Begins the family of a `troop_*` metric.
    pub fn metric(&mut self, metric: Metric) {
        self.family(metric.name, metric.kind, metric.help());
    }

    /// Adds a `troop_*` metric that has a single sample without labels.
    pub fn number(&mut self, metric: Metric, value: impl Display) {
        self.metric(metric);
        self.sample(&[], value);
    }

    /// Begins a family, or continues it if it exists. Samples that follow belong to it.
    pub fn family(&mut self, name: &'static str, kind: Kind, help: &'static str) {
        let begun = self.families.iter().position(|family| family.name == name);
        self.current = begun.unwrap_or_else(|| {
            self.families.push(Family {
                name,
                kind,
                help,
                samples: String::new(),
                pages: Vec::new(),
            });
            self.families.len() - 1
        });
    }

    /// Adds a sample to the current family.
    pub fn sample(&mut self, labels: Labels<'_>, value: impl Display) {
        self.sample_of("", labels, value);
    }

    /// Adds a sample whose name is the current family's name followed by the suffix `part`, such as `_sum`.
    pub fn sample_of(&mut self, part: &str, labels: Labels<'_>, value: impl Display) {
        let Some(family) = self.families.get_mut(self.current) else {
            return;
        };
        let text = &mut family.samples;
        text.push_str(part);
        let mut before = '{';
        for (label, value) in labels {
            // Writing to a String cannot fail.
            _ = write!(text, "{before}{label}=\"{}\"", escaped(value));
            before = ',';
        }
        if before == ',' {
            text.push('}');
        }
        _ = writeln!(text, " {value}");
    }

    /// Adds very many samples to the current family, without holding them in memory. `page` is called while the text is
    /// sent, until it returns false. Each call adds some samples, and must not begin a family.
    pub fn samples_in_pages(&mut self, page: impl FnMut(&mut Exposition) -> bool + Send + Sync + 'static) {
        if let Some(family) = self.families.get_mut(self.current) {
            family.pages.push(Pages(Box::new(page)));
        }
    }

    /// Returns the text of all families.
    pub fn finish(self) -> String {
        self.into_pieces().collect()
    }

    /// Returns the text of [`Exposition::finish`] in pieces, each of which is made when it is asked for.
    pub fn into_pieces(self) -> impl Iterator<Item = String> + Send {
        self.families.into_iter().flat_map(Family::into_pieces)
    }
}

impl Family {
    fn into_pieces(self) -> impl Iterator<Item = String> {
        let Family {
            name,
            kind,
            help,
            samples,
            pages,
        } = self;
        let first = format!(
            "# HELP {name} {help}\n# TYPE {name} {}\n{}",
            kind.as_str(),
            named(name, &samples)
        );
        let pages = pages.into_iter().flat_map(move |Pages(mut page)| {
            let mut has_more = true;
            iter::from_fn(move || {
                let mut part = has_more.then(Exposition::default)?;
                part.family(name, kind, help);
                has_more = page(&mut part);
                Some(named(name, &part.families[0].samples))
            })
        });
        iter::once(first).chain(pages)
    }
}

fn named(name: &str, samples: &str) -> String {
    samples
        .split_inclusive('\n')
        .flat_map(|sample| [name, sample])
        .collect()
}

fn escaped(value: &str) -> Cow<'_, str> {
    if !value.contains(['\\', '"', '\n']) {
        return value.into();
    }
    value
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_stay_together_and_labels_cannot_break_out() {
        let mut text = Exposition::default();
        text.family("a_total", Kind::Counter, "What it counts.");
        text.sample(&[], 1);
        text.family("b", Kind::Histogram, "How long.");
        text.sample_of("_sum", &[], 3);
        text.family("a_total", Kind::Counter, "What it counts.");
        text.sample(&[("x", "1"), ("y", "\"}\n\\")], 2);
        assert_eq!(
            text.finish(),
            "# HELP a_total What it counts.\n# TYPE a_total counter\na_total 1\na_total{x=\"1\",y=\"\\\"}\\n\\\\\"} 2\n\
             # HELP b How long.\n# TYPE b histogram\nb_sum 3\n"
        );
    }
}
