//! Within a crate, imports go one way: no files import each other, and no folders do, also not in a larger
//! circle.
//!
//! The test reads `use` trees and paths as text; it sees no imports that macros write.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    sync::LazyLock,
};

/// A module's path within its crate; the root is empty.
type Module = Vec<String>;
type Imports = BTreeMap<Module, BTreeSet<Module>>;

/// The imports of each crate, read once for both tests.
static IMPORTS: LazyLock<Vec<(PathBuf, Imports)>> = LazyLock::new(|| {
    crates()
        .iter()
        .map(|source| (source.clone(), imports(source)))
        .collect()
});

#[test]
fn files_of_a_crate_do_not_import_each_other() {
    for (source, files) in IMPORTS.iter() {
        assert_one_way(source, files.clone());
    }
}

#[test]
fn folders_of_a_crate_do_not_import_each_other() {
    for (source, files) in IMPORTS.iter() {
        let mut folders = Imports::new();
        for (module, imported) in files {
            let Some(folder) = module.first() else { continue };
            let others = imported.iter().filter_map(|module| module.first());
            let others = others.filter(|other| *other != folder);
            folders
                .entry(vec![folder.clone()])
                .or_default()
                .extend(others.map(|other| vec![other.clone()]));
        }
        assert_one_way(source, folders);
    }
}

/// Removes what imports nothing that is left, until only circles and what leads to them are left.
fn assert_one_way(source: &Path, mut imports: Imports) {
    loop {
        let left: BTreeSet<_> = imports.keys().cloned().collect();
        for imported in imports.values_mut() {
            imported.retain(|module| left.contains(module));
        }
        imports.retain(|_, imported| !imported.is_empty());
        if imports.len() == left.len() {
            break;
        }
    }
    let named = |module: &Module| match module.is_empty() {
        true => "lib".to_owned(),
        false => module.join("::"),
    };
    let edges: Vec<_> = imports
        .iter()
        .map(|(module, imported)| {
            let imported: Vec<_> = imported.iter().map(named).collect();
            format!("{} imports {}", named(module), imported.join(", "))
        })
        .collect();
    assert!(
        edges.is_empty(),
        "a circle of imports in {}:\n{}",
        source.display(),
        edges.join("\n")
    );
}

/// The `src` folders of all members of the workspace.
fn crates() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let manifest = fs::read_to_string(root.join("Cargo.toml")).expect("the root manifest");
    let members = manifest.split("members = [").nth(1).expect("a list of members");
    let members = members.split("\n]").next().unwrap_or_default();
    let paths = members
        .lines()
        .filter_map(|line| line.trim().strip_prefix('"')?.split('"').next());
    let sources: Vec<_> = paths.map(|path| root.join(path).join("src")).collect();
    assert!(sources.len() > 10, "{sources:?}");
    sources
}

fn imports(source: &Path) -> Imports {
    let mut files = BTreeMap::new();
    read_modules(source, &mut Vec::new(), &mut files);
    for test in test_modules(&files) {
        files.retain(|module, _| !module.starts_with(&test));
    }
    files
        .iter()
        .map(|(module, text)| {
            let paths = paths(text, module, &files);
            let imported = paths
                .iter()
                .filter_map(|path| target(module, path, &files))
                .filter(|target| target != module);
            (module.clone(), imported.collect())
        })
        .collect()
}

fn read_modules(folder: &Path, module: &mut Module, files: &mut BTreeMap<Module, String>) {
    for entry in fs::read_dir(folder).expect("a folder of sources") {
        let path = entry.expect("an entry").path();
        let name = path
            .file_stem()
            .and_then(|name| name.to_str())
            .expect("a plain name");
        module.push(name.to_owned());
        if path.is_dir() {
            read_modules(&path, module, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let is_root = module.len() == 1 && ["lib", "main"].contains(&name);
            let key = if is_root { Vec::new() } else { module.clone() };
            files.insert(key, code(&path));
        }
        module.pop();
    }
}

/// Modules that exist for tests only; these may import what they test.
fn test_modules(files: &BTreeMap<Module, String>) -> Vec<Module> {
    let mut found = Vec::new();
    for (module, text) in files {
        for behind in text.split("#[cfg(test)]\n").skip(1) {
            let line = behind.lines().next().unwrap_or_default();
            if let Some(name) = line.split("mod ").nth(1).and_then(|name| name.strip_suffix(';')) {
                found.push(module.iter().cloned().chain([name.to_owned()]).collect());
            }
        }
    }
    found
}

/// The file without comments and without its unit tests.
fn code(path: &Path) -> String {
    let text = fs::read_to_string(path).expect("a readable source");
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = text.lines().zip([""].into_iter().chain(text.lines()));
    // An indented attribute is that of a statement.
    let lines = lines.filter(|(_, before)| !before.ends_with(" #[cfg(test)]"));
    let lines = lines.map(|(line, _)| line.split("//").next().unwrap_or_default());
    lines.collect::<Vec<_>>().join("\n")
}

/// Every path in the file that may name a module: those of `use` and those in the code.
fn paths(text: &str, module: &Module, files: &BTreeMap<Module, String>) -> Vec<Vec<String>> {
    let mut paths = Vec::new();
    for (at, _) in text.match_indices("use ") {
        let is_word = text[..at].ends_with(|char: char| char.is_alphanumeric() || char == '_');
        if let (false, Some(end)) = (is_word, text[at..].find(';')) {
            expand("", &text[at + 4..at + end], &mut paths);
        }
    }
    let is_path = |char: char| char.is_alphanumeric() || char == '_' || char == ':';
    // `a::{…}` is read above.
    for word in text
        .split(|char| !is_path(char))
        .filter(|word| word.contains("::") && !word.ends_with("::"))
    {
        let path = segments(word);
        let [first, _, ..] = &path[..] else { continue };
        let mut child = module.clone();
        child.push(first.clone());
        let is_inside = ["crate", "self", "super"].contains(&first.as_str());
        if is_inside || files.contains_key(&child) {
            paths.push(path);
        }
    }
    paths
}

/// `a::{b, c::d}` is `a::b` and `a::c::d`.
fn expand(prefix: &str, tree: &str, paths: &mut Vec<Vec<String>>) {
    let (mut depth, mut start) = (0, 0);
    for (at, char) in tree.char_indices().chain([(tree.len(), ',')]) {
        match char {
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 0 => {
                let part = tree[start..at].trim();
                start = (at + 1).min(tree.len());
                match part.split_once('{') {
                    Some((before, inner)) => {
                        let inner = inner.trim_end().strip_suffix('}').unwrap_or(inner);
                        expand(&format!("{prefix}{}", before.trim()), inner, paths);
                    }
                    None if part.is_empty() => {}
                    None => {
                        let name = part.split(" as ").next().unwrap_or_default();
                        paths.push(segments(&format!("{prefix}{name}")));
                    }
                }
            }
            _ => {}
        }
    }
}

fn segments(path: &str) -> Vec<String> {
    let segments = path.split("::").filter(|segment| !segment.is_empty());
    segments.map(|segment| segment.trim().to_owned()).collect()
}

/// The module of this crate that a path leads to, seen from a module.
fn target(module: &Module, path: &[String], files: &BTreeMap<Module, String>) -> Option<Module> {
    let mut target = module.clone();
    let mut rest = path;
    match path.first()?.as_str() {
        "crate" => {
            target.clear();
            rest = &path[1..];
        }
        "self" => rest = &path[1..],
        "super" => {
            while rest.first().is_some_and(|segment| segment == "super") {
                target.pop();
                rest = &rest[1..];
            }
        }
        child => {
            target.push(child.to_owned());
            rest = &path[1..];
            if !files.contains_key(&target) {
                return None;
            }
        }
    }
    for segment in rest {
        target.push(segment.clone());
        if !files.contains_key(&target) {
            target.pop();
            break;
        }
    }
    Some(target)
}

#[test]
fn a_circle_is_found() {
    let module = |name: &str| vec![name.to_owned()];
    let files = BTreeMap::from([
        (module("a"), "use crate::{b::B, c};".to_owned()),
        (module("b"), "fn f() { super::a::g() }".to_owned()),
    ]);
    let of = |name: &str| {
        let module = module(name);
        let paths = paths(&files[&module], &module, &files);
        let targets = paths.iter().filter_map(|path| target(&module, path, &files));
        targets.collect::<BTreeSet<_>>()
    };
    assert!(of("a").contains(&module("b")));
    assert!(of("b").contains(&module("a")));
}
