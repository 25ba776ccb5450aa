//! The place of a value: as a path in the document, and as line and column in the text. The position is known
//! only if a text was parsed.

use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathSegment {
    Key(String),
    /// Counted from zero.
    Index(usize),
}

/// A path such as `services[0].routes[1].paths`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Path(Vec<PathSegment>);

impl Path {
    /// The whole document.
    pub fn root() -> Self {
        Path::default()
    }

    pub fn key(&self, key: &str) -> Self {
        self.then(PathSegment::Key(key.to_owned()))
    }

    /// Counted from zero.
    pub fn index(&self, index: usize) -> Self {
        self.then(PathSegment::Index(index))
    }

    pub fn segments(&self) -> &[PathSegment] {
        &self.0
    }

    pub(crate) fn depth(&self) -> usize {
        self.0.len()
    }

    /// Whether it leads into a record that is nested in another: further than into a collection at the top.
    pub(crate) fn is_nested(&self) -> bool {
        self.0.len() > 2
    }

    /// Index in the collection of the parent record; `None` for records at the top.
    pub(crate) fn nested_at(&self) -> Option<usize> {
        match self.0.last() {
            Some(PathSegment::Index(at)) if self.is_nested() => Some(*at),
            _ => None,
        }
    }

    pub(crate) fn enter(&mut self, segment: PathSegment) {
        self.0.push(segment);
    }

    pub(crate) fn leave(&mut self) {
        self.0.pop();
    }

    fn then(&self, segment: PathSegment) -> Self {
        let mut path = self.clone();
        path.enter(segment);
        path
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("the document");
        }
        for (at, segment) in self.0.iter().enumerate() {
            match segment {
                PathSegment::Key(key) if at == 0 => f.write_str(key)?,
                PathSegment::Key(key) => write!(f, ".{key}")?,
                PathSegment::Index(index) => write!(f, "[{index}]")?,
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Counted from one.
    pub line: usize,
    /// Counted from one, in characters.
    pub column: usize,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_prints_with_dots_and_indexes() {
        let path = Path::root().key("services").index(0).key("routes");
        assert_eq!(path.to_string(), "services[0].routes");
        assert_eq!(Path::root().to_string(), "the document");
    }
}
