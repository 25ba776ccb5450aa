//! Path templates such as `/pets/{id}` as regular expressions, the same for routes and for validation.

use troop_schema::typedef;

pub struct Template {
    /// For normalized paths. It has an anchor at its end only, as that of a route.
    pub pattern: String,
    /// The names of the parameters in order, each with that of its group.
    pub groups: Vec<(String, String)>,
    /// The text before, between and after the parameters.
    pub literals: Vec<String>,
}

impl Template {
    pub(super) fn parse(path: &str) -> Result<Self, String> {
        if !path.starts_with('/') || path.contains(['?', '#']) {
            return Err("a path must begin with `/`, and cannot have `?` or `#`".to_owned());
        }
        let path = String::from_utf8_lossy(&typedef::normalize(path)).into_owned();
        let mut template = Template {
            pattern: String::new(),
            groups: Vec::new(),
            literals: Vec::new(),
        };
        let mut rest = path.as_str();
        while let Some((literal, tail)) = rest.split_once('{') {
            let (name, tail) = tail.split_once('}').ok_or("a `{` is not closed")?;
            template.add_literal(literal);
            template.add_parameter(name);
            rest = tail;
        }
        template.add_literal(rest);
        template.pattern.push('$');
        Ok(template)
    }

    /// The greater one wins. A template that is a special case of another has more fixed text.
    pub fn priority(&self) -> usize {
        self.literals.iter().map(String::len).sum()
    }

    pub(super) fn group(&self, parameter: &str) -> Option<&str> {
        let found = self.groups.iter().find(|(name, _)| name == parameter);
        found.map(|(_, group)| group.as_str())
    }

    fn add_literal(&mut self, literal: &str) {
        for letter in literal.chars() {
            self.pattern
                .extend(r"\.+*()|[]}^$".contains(letter).then_some('\\'));
            self.pattern.push(letter);
        }
        self.literals.push(literal.to_owned());
    }

    fn add_parameter(&mut self, name: &str) {
        let mut group = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        let is_taken = self.groups.iter().any(|(_, own)| *own == group);
        if is_taken || !group.starts_with(|first: char| first.is_ascii_alphabetic()) {
            group = format!("p{}_{group}", self.groups.len());
        }
        self.pattern.push_str(&format!("(?<{group}>[^#?/]+)"));
        self.groups.push((name.to_owned(), group));
    }
}
