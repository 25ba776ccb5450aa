//! Finds the files of a plugin: in its directory, in that of its source repository, or in a `.tar.gz` of
//! either. The plugin is where `handler.lua` and `schema.lua` are; files outside of it are left out.
//! An upload replaces all files of the plugin, so those inside it that are not sent are named.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Component, Path};

use flate2::read::MultiGzDecoder;

use crate::args::is_id;

/// Plugins are a few levels deep. It also ends a circle of links.
const DEPTH_MAX: usize = 16;
/// More than a source repository has. Beyond it, the path is probably a mistake, such as `/`.
const FILES_MAX: usize = 20_000;
/// More than the node accepts.
const FILE_MAX_BYTES: u64 = 1 << 20;

/// Paths with the text of the files.
type Files = BTreeMap<String, String>;

/// All that a directory or an archive has.
#[derive(Default)]
struct Contents {
    modules: Files,
    /// Paths of everything else.
    others: Vec<String>,
    entries: usize,
}

#[derive(Debug)]
pub(super) struct Found {
    pub(super) name: String,
    pub(super) files: Files,
    /// Paths in the plugin's directory that are no modules.
    pub(super) skipped: Vec<String>,
}

/// `name` is that of the plugin if its directory has another one, or has several plugins.
pub(super) fn find(path: &Path, name: Option<&str>) -> Result<Found, String> {
    let shown = path.display();
    let about = fs::metadata(path).map_err(|error| format!("{shown}: {error}"))?;
    let mut contents = Contents::default();
    let outer = if about.is_dir() {
        read_directory(path, "", 0, &mut contents)?;
        path.canonicalize().ok()
    } else {
        read_archive(path, &mut contents)?;
        None
    };
    let outer = outer.as_deref().and_then(Path::file_name).and_then(OsStr::to_str);
    contents.others.sort();
    choose(&contents, outer, name).map_err(|reason| format!("{shown}: {reason}"))
}

/// `outer` is the name of the directory around all files.
fn choose(contents: &Contents, outer: Option<&str>, name: Option<&str>) -> Result<Found, String> {
    let files = &contents.modules;
    let directories = files.keys().filter_map(|path| path.strip_suffix("handler.lua"));
    let directories: Vec<_> = directories
        .filter(|directory| directory.is_empty() || directory.ends_with('/'))
        .filter(|directory| files.contains_key(&format!("{directory}schema.lua")))
        .map(|directory| (directory, name_of(directory).or(outer)))
        .collect();
    let named = directories.iter().find(|(_, own)| name.is_some() && *own == name);
    let (directory, own) = match (named, directories.as_slice()) {
        (Some(found), _) | (None, [found]) => *found,
        (None, []) => return Err("there is no handler.lua with a schema.lua beside it".to_owned()),
        (None, several) => {
            let names: Vec<_> = several.iter().filter_map(|(_, name)| *name).collect();
            let names = names.join(", ");
            return Err(format!(
                "there are several plugins; choose one with --name: {names}"
            ));
        }
    };
    let name = name.or(own).ok_or("the plugin needs a name: set --name")?;
    if !is_id(name) {
        return Err(format!(
            "a plugin cannot have the name '{name}', only letters, digits, - and _: set --name"
        ));
    }
    let below =
        |(path, text): (&String, &String)| Some((path.strip_prefix(directory)?.to_owned(), text.clone()));
    let skipped = contents
        .others
        .iter()
        .filter_map(|path| path.strip_prefix(directory));
    Ok(Found {
        skipped: skipped.map(str::to_owned).collect(),
        name: name.to_owned(),
        files: files.iter().filter_map(below).collect(),
    })
}

fn name_of(directory: &str) -> Option<&str> {
    let name = directory.trim_end_matches('/').rsplit('/').next();
    name.filter(|name| !name.is_empty())
}

fn read_directory(
    directory: &Path,
    prefix: &str,
    depth: usize,
    contents: &mut Contents,
) -> Result<(), String> {
    let failed = |error| format!("{}: {error}", directory.display());
    for entry in fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        contents.entries += 1;
        if contents.entries > FILES_MAX || depth > DEPTH_MAX {
            return Err(format!("{} has too many files for a plugin", directory.display()));
        }
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // `.git` and the like.
        let is_hidden = name.starts_with('.');
        if !is_hidden && path.is_dir() {
            read_directory(&path, &format!("{prefix}{name}/"), depth + 1, contents)?;
        } else if !is_hidden && is_module(&name) {
            let file = File::open(&path).map_err(|error| format!("{}: {error}", path.display()))?;
            contents
                .modules
                .insert(format!("{prefix}{name}"), text(&path, file)?);
        } else {
            contents.others.push(format!("{prefix}{name}"));
        }
    }
    Ok(())
}

fn read_archive(archive: &Path, contents: &mut Contents) -> Result<(), String> {
    let failed = |error| format!("{} is no .tar.gz of a plugin: {error}", archive.display());
    let mut unpacked = tar::Archive::new(MultiGzDecoder::new(File::open(archive).map_err(failed)?));
    for (at, entry) in unpacked.entries().map_err(failed)?.enumerate() {
        if at == FILES_MAX {
            return Err(format!("{} has too many files for a plugin", archive.display()));
        }
        let entry = entry.map_err(failed)?;
        let path = entry.path().map_err(failed)?.into_owned();
        let parts = path.components().filter_map(|part| match part {
            Component::Normal(part) => part.to_str(),
            _ => None,
        });
        let name = parts.collect::<Vec<_>>().join("/");
        let kind = entry.header().entry_type();
        if kind.is_file() && is_module(&name) {
            contents.modules.insert(name, text(&path, entry)?);
        } else if !kind.is_dir() && !kind.is_pax_global_extensions() {
            contents.others.push(name);
        }
    }
    Ok(())
}

fn is_module(name: &str) -> bool {
    name.ends_with(".lua")
}

fn text(path: &Path, file: impl Read) -> Result<String, String> {
    let read = troop_text::read_bytes(file, FILE_MAX_BYTES)
        .and_then(|bytes| Ok(troop_text::from_bytes(&bytes, troop_text::Syntax::Lua)?.into_owned()));
    read.map_err(|error| format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::{Compression, write::GzEncoder};

    fn check(paths: &[&str], name: Option<&str>, expected: Result<(&str, &[&str]), &str>) {
        let files = paths.iter().map(|path| ((*path).to_owned(), String::new()));
        let contents = Contents {
            modules: files.collect(),
            ..Contents::default()
        };
        let found = choose(&contents, Some("outer"), name);
        match (found, expected) {
            (Ok(found), Ok((name, paths))) => {
                let files: Vec<_> = found.files.keys().map(String::as_str).collect();
                assert_eq!((found.name.as_str(), files.as_slice()), (name, paths));
            }
            (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
            (found, _) => panic!("{paths:?}: {found:?}"),
        }
    }

    #[test]
    fn a_plugin_is_found_where_its_handler_and_schema_are() {
        let plain = ["handler.lua", "parts/a.lua", "schema.lua"];
        check(&plain, None, Ok(("outer", &plain)));
        check(&plain, Some("other"), Ok(("other", &plain)));
        let repository = [
            "kong/plugins/x/handler.lua",
            "kong/plugins/x/schema.lua",
            "spec/x/handler.lua",
        ];
        check(&repository, None, Ok(("x", &["handler.lua", "schema.lua"])));
        let two = ["a/handler.lua", "a/schema.lua", "b/handler.lua", "b/schema.lua"];
        check(&two, None, Err("--name: a, b"));
        check(&two, Some("b"), Ok(("b", &["handler.lua", "schema.lua"])));
        check(&["handler.lua"], None, Err("no handler.lua with a schema.lua"));
        let spaced = ["my plugin/handler.lua", "my plugin/schema.lua"];
        check(&spaced, None, Err("the name 'my plugin'"));
        check(
            &spaced,
            Some("mine"),
            Ok(("mine", &["handler.lua", "schema.lua"])),
        );
    }

    #[test]
    fn an_archive_is_read_like_the_directory_in_it() {
        let directory = tempfile::tempdir().unwrap();
        let plugin = directory.path().join("greeting");
        fs::create_dir(&plugin).unwrap();
        for name in ["handler.lua", "schema.lua", "README.md"] {
            fs::write(plugin.join(name), name).unwrap();
        }
        let archive = directory.path().join("greeting.tar.gz");
        let packer = GzEncoder::new(File::create(&archive).unwrap(), Compression::default());
        let mut packer = tar::Builder::new(packer);
        packer.append_dir_all("greeting", &plugin).unwrap();
        packer.into_inner().unwrap().finish().unwrap();
        for path in [&plugin, &archive] {
            let found = find(path, None).unwrap();
            assert_eq!(found.name, "greeting");
            let files = ["handler.lua", "schema.lua"].map(|name| (name.to_owned(), name.to_owned()));
            assert_eq!(found.files, Files::from(files));
            assert_eq!(found.skipped, ["README.md"]);
        }
        let error = find(&plugin.join("README.md"), None).unwrap_err();
        assert!(error.contains("no .tar.gz"), "{error}");
    }
}
