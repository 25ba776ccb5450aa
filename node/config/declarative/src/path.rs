//! The location of a value, as a path in the document and as a line and column in the text. The line and column are
//! known only if the document was parsed from text.

use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathSegment {
    Key(String),
    /// An index into a list, starting at 0.
    Index(usize),
}

/// The path of a value in a document, such as `services[0].routes[1].paths`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Path(Vec<PathSegment>);

impl Path {
    /// Returns the empty path, which stands for the whole document.
    pub fn root() -> Self {
        Path::default()
    }

    pub fn key(&self, key: &str) -> Self {
        self.then(PathSegment::Key(key.to_owned()))
    }

    /// Returns this path extended by a list index, which starts at 0.
    pub fn index(&self, index: usize) -> Self {
        self.then(PathSegment::Index(index))
    }

    pub fn segments(&self) -> &[PathSegment] {
        &self.0
    }

    pub(crate) fn depth(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the path is that of a nested entity, meaning that it goes deeper than an element of a top-level
    /// collection.
    pub(crate) fn is_nested(&self) -> bool {
        self.0.len() > 2
    }

    /// Returns the entity's index in its parent's list, or `None` for a top-level entity.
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
        Path(self.0.iter().cloned().chain([segment]).collect())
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
    /// The line number, starting at 1.
    pub line: usize,
    /// The column in characters, starting at 1.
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
