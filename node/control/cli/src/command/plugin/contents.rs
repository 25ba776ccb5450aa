//! Collects the Lua files and rockspecs in a directory, a `.tar.gz` archive or a LuaRocks package, along with the names
//! of all other files. An archive is read into memory, and is refused if its unpacked size exceeds the limit.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use flate2::bufread::{DeflateDecoder, MultiGzDecoder};
use rawzip::{CompressionMethod, ZipArchive};

/// The maximum directory depth to scan. Plugins are only a few levels deep, and the limit also stops symlink loops.
const DEPTH_MAX: usize = 16;
/// The maximum number of files to scan, which is more than a plugin's source repository has. A path with more files is
/// probably a mistake, such as `/`.
const FILES_MAX: usize = 20_000;
/// The maximum size of one Lua file or rockspec. It is higher than the limit that the node enforces.
const FILE_MAX_BYTES: u64 = 1 << 20;
/// The maximum size of an archive, both packed and unpacked. Plugin repositories are a few megabytes, mostly images.
const ARCHIVE_MAX_BYTES: u64 = 64 << 20;

/// The files of a directory or an archive. Paths are relative to its root and use `/` as the separator.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) sources: BTreeMap<String, Source>,
    /// The paths of all files that are neither Lua files nor rockspecs.
    pub(super) others: Vec<String>,
    entries: usize,
    unpacked_bytes: u64,
}

pub(super) enum Source {
    /// A file on disk. It is read only when needed, because the directory may contain all Lua libraries of a Kong
    /// installation.
    File(PathBuf),
    Unpacked(Vec<u8>),
}

impl Contents {
    pub(super) fn read(path: &Path) -> Result<Contents, String> {
        let shown = path.display();
        let metadata = fs::metadata(path).map_err(|error| format!("{shown}: {error}"))?;
        let mut contents = Contents::default();
        if metadata.is_dir() {
            contents.add_directory(path, "", 0)?;
        } else {
            let packed = File::open(path).and_then(|file| troop_text::read_bytes(file, ARCHIVE_MAX_BYTES));
            let added = packed.and_then(|packed| contents.add_archive(&packed, true));
            added.map_err(|error| format!("{shown} is no .tar.gz or rock of a plugin: {error}"))?;
        }
        contents.others.sort();
        Ok(contents)
    }

    pub(super) fn has(&self, path: &str) -> bool {
        self.sources.contains_key(path)
    }

    pub(super) fn text(&self, path: &str) -> Result<String, String> {
        let bytes = match self.sources.get(path) {
            Some(Source::File(file)) => {
                File::open(file).and_then(|file| troop_text::read_bytes(file, FILE_MAX_BYTES))
            }
            Some(Source::Unpacked(bytes)) => troop_text::read_bytes(bytes.as_slice(), FILE_MAX_BYTES),
            None => Err(io::ErrorKind::NotFound.into()),
        };
        let text = bytes.and_then(|bytes| Ok(troop_text::decode_lines(&bytes)?.into_owned()));
        text.map_err(|error| format!("{path}: {error}"))
    }

    fn add_directory(&mut self, directory: &Path, prefix: &str, depth: usize) -> Result<(), String> {
        let failed = |error| format!("{}: {error}", directory.display());
        for entry in fs::read_dir(directory).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            self.entries += 1;
            if self.entries > FILES_MAX || depth > DEPTH_MAX {
                return Err(format!("{} has too many files for a plugin", directory.display()));
            }
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            // Hidden entries, such as `.git`, are not scanned.
            let is_hidden = name.starts_with('.');
            if !is_hidden && path.is_dir() {
                self.add_directory(&path, &format!("{prefix}{name}/"), depth + 1)?;
            } else if !is_hidden && is_source(&name) {
                let source = Source::File(path.clone());
                self.sources.insert(format!("{prefix}{name}"), source);
            } else {
                self.others.push(format!("{prefix}{name}"));
            }
        }
        Ok(())
    }

    /// Adds the files of a `.tar.gz` archive or of a LuaRocks package, which is a zip file. A source rock may contain
    /// its sources in a nested archive next to the rockspec.
    fn add_archive(&mut self, packed: &[u8], may_nest: bool) -> io::Result<()> {
        if !packed.starts_with(b"PK") {
            let unpacked = self.unpack(MultiGzDecoder::new(packed))?;
            return self.add_tar(&unpacked);
        }
        let archive = ZipArchive::from_slice(packed).map_err(io::Error::other)?;
        let mut entries = archive.entries();
        while let Some(entry) = entries.next_entry().map_err(io::Error::other)? {
            self.count_entry()?;
            if entry.is_dir() {
                continue;
            }
            let path = normalized(&String::from_utf8_lossy(entry.file_path().as_ref()));
            let is_archive = [".tar.gz", ".tgz", ".zip"].iter().any(|end| path.ends_with(end));
            let is_nested = may_nest && is_archive && !path.contains('/');
            if !is_nested && !is_source(&path) {
                self.others.push(path);
                continue;
            }
            let stored = archive.get_entry(entry.wayfinder()).map_err(io::Error::other)?;
            let bytes = if entry.compression_method() == CompressionMethod::STORE {
                self.unpack(stored.verifying_reader(stored.data()))?
            } else {
                self.unpack(stored.verifying_reader(DeflateDecoder::new(stored.data())))?
            };
            if is_nested {
                self.add_archive(&bytes, false)?;
            } else {
                self.sources.insert(path, Source::Unpacked(bytes));
            }
        }
        Ok(())
    }

    fn add_tar(&mut self, unpacked: &[u8]) -> io::Result<()> {
        for entry in tar::Archive::new(unpacked).entries()? {
            self.count_entry()?;
            let mut entry = entry?;
            let path = normalized(&String::from_utf8_lossy(&entry.path_bytes()));
            let kind = entry.header().entry_type();
            if kind.is_file() && is_source(&path) {
                let mut bytes = Vec::new();
                entry.read_to_end(&mut bytes)?;
                self.sources.insert(path, Source::Unpacked(bytes));
            } else if !kind.is_dir() && !kind.is_pax_global_extensions() {
                self.others.push(path);
            }
        }
        Ok(())
    }

    fn count_entry(&mut self) -> io::Result<()> {
        self.entries += 1;
        if self.entries > FILES_MAX {
            return Err(io::Error::other(format!("it has more than {FILES_MAX} files")));
        }
        Ok(())
    }

    fn unpack(&mut self, decoder: impl Read) -> io::Result<Vec<u8>> {
        let (mut bytes, left) = (Vec::new(), ARCHIVE_MAX_BYTES - self.unpacked_bytes);
        let length = decoder.take(left + 1).read_to_end(&mut bytes)? as u64;
        if length > left {
            let limit = ARCHIVE_MAX_BYTES >> 20;
            return Err(io::Error::other(format!("it unpacks to more than {limit} MiB")));
        }
        self.unpacked_bytes += length;
        Ok(bytes)
    }
}

/// Removes empty segments, `.` and `..` from a path.
pub(super) fn normalized(path: &str) -> String {
    let parts = path.split('/').filter(|part| !matches!(*part, "" | "." | ".."));
    parts.collect::<Vec<_>>().join("/")
}

/// Returns whether the path is a Lua file or a rockspec. Hidden files are excluded, because archives made on macOS have
/// a hidden file with the same extension next to each file.
fn is_source(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    !name.starts_with('.') && (name.ends_with(".lua") || name.ends_with(".rockspec"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::{Compression, write::GzEncoder};
    use std::io::Write;

    fn tar_gz(path: &str, bytes: &[u8]) -> Vec<u8> {
        let mut packer = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        packer.append_data(&mut header, path, bytes).unwrap();
        packer.into_inner().unwrap().finish().unwrap()
    }

    fn zip(files: &[(&str, &[u8])]) -> Vec<u8> {
        let mut packed = Vec::new();
        let mut archive = rawzip::ZipArchiveWriter::new(&mut packed);
        for (path, bytes) in files {
            let file = archive
                .new_file(*path)
                .compression_method(CompressionMethod::DEFLATE);
            let (mut entry, config) = file.start().unwrap();
            let encoder = flate2::write::DeflateEncoder::new(&mut entry, Compression::fast());
            let mut writer = config.wrap(encoder);
            writer.write_all(bytes).unwrap();
            let (encoder, descriptor) = writer.finish().unwrap();
            encoder.finish().unwrap();
            entry.finish(descriptor).unwrap();
        }
        archive.finish().unwrap();
        packed
    }

    #[test]
    fn a_rock_of_sources_has_the_files_of_the_archive_in_it() {
        let sources = tar_gz("x-1.0/src/handler.lua", b"return 1");
        let rock = zip(&[("x-1.0-1.rockspec", b"package = 'x'"), ("x-1.0.tar.gz", &sources)]);
        let mut contents = Contents::default();
        contents.add_archive(&rock, true).unwrap();
        assert_eq!(contents.text("x-1.0-1.rockspec").unwrap(), "package = 'x'");
        assert_eq!(contents.text("x-1.0/src/handler.lua").unwrap(), "return 1");
    }

    #[test]
    fn an_archive_that_unpacks_to_too_much_is_refused() {
        let zeros = vec![0; 20_000];
        for packed in [tar_gz("picture.png", &zeros), zip(&[("a.lua", &zeros)])] {
            let mut contents = Contents {
                unpacked_bytes: ARCHIVE_MAX_BYTES - 10_000,
                ..Contents::default()
            };
            let error = contents.add_archive(&packed, true).unwrap_err();
            assert_eq!(error.to_string(), "it unpacks to more than 64 MiB");
        }
    }
}
