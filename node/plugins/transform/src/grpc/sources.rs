//! Compiles `.proto` files together with their imports.

use prost_reflect::DescriptorPool;
use protox::{
    Compiler, Error,
    file::{ChainFileResolver, File, FileResolver, GoogleFileResolver, IncludeFileResolver},
};
use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};
use troop_plugins_shared::named_file;

/// Kong: imports are searched in these directories, and in the directory of the `.proto` file.
const INCLUDED: [&str; 3] = ["/usr/local/kong/include", "/usr/local/include", "/usr/include"];

/// Provides built-in copies of Google's `.proto` files for HTTP annotations, which bind methods to URLs. Services
/// import these files, but few machines have them installed.
struct Annotations;

const ANNOTATIONS: &str = r#"
syntax = "proto3";
package google.api;
import "google/api/http.proto";
import "google/protobuf/descriptor.proto";
extend google.protobuf.MethodOptions { HttpRule http = 72295728; }
"#;

const HTTP: &str = r#"
syntax = "proto3";
package google.api;
message Http { repeated HttpRule rules = 1; bool fully_decode_reserved_expansion = 2; }
message HttpRule {
    string selector = 1;
    oneof pattern {
        string get = 2;
        string put = 3;
        string post = 4;
        string delete = 5;
        string patch = 6;
        CustomHttpPattern custom = 8;
    }
    string body = 7;
    repeated HttpRule additional_bindings = 11;
    string response_body = 12;
}
message CustomHttpPattern { string kind = 1; string path = 2; }
"#;

impl FileResolver for Annotations {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        match name {
            "google/api/annotations.proto" => File::from_source(name, ANNOTATIONS),
            "google/api/http.proto" => File::from_source(name, HTTP),
            _ => Err(Error::file_not_found(name)),
        }
    }
}

/// Resolves imports to the files below a directory.
struct Directory(PathBuf);

impl FileResolver for Directory {
    fn resolve_path(&self, path: &Path) -> Option<String> {
        IncludeFileResolver::new(self.0.clone()).resolve_path(path)
    }

    fn open_file(&self, name: &str) -> Result<File, Error> {
        match named_file::read(self.0.join(name)) {
            Ok(source) => File::from_source(name, &source),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(Error::file_not_found(name)),
            Err(error) => Err(Error::new(format!("{name}: {error}"))),
        }
    }
}

/// Compiles the `.proto` file at `path`.
///
/// # Errors
/// Returns what is wrong with the file or with one of its imports.
pub(super) fn compile(path: &Path) -> Result<DescriptorPool, String> {
    // A missing file is not an error yet, because it may be found in one of the import directories.
    if let Err(error) = named_file::check(path)
        && error.kind() != ErrorKind::NotFound
    {
        return Err(format!("{}: {error}", path.display()));
    }
    let directory = path.parent().unwrap_or(Path::new("."));
    let mut resolver = ChainFileResolver::new();
    let directories = INCLUDED.iter().map(PathBuf::from);
    for directory in [directory.to_owned()].into_iter().chain(directories) {
        resolver.add(Directory(directory));
    }
    resolver.add(GoogleFileResolver::new());
    resolver.add(Annotations);
    let mut compiler = Compiler::with_file_resolver(resolver);
    compiler.include_imports(true);
    match compiler.open_file(path) {
        Ok(compiler) => Ok(compiler.descriptor_pool()),
        Err(error) => Err(format!("{}: {}", path.display(), without_content(&error))),
    }
}

/// Formats a compile error without the token that the parser quotes. The configured path may point to any file on the
/// node, including a secret, and the message appears in logs and traffic reports. The `Debug` form is used because it
/// includes the line and column.
fn without_content(error: &Error) -> String {
    if !error.is_parse() {
        return error.to_string();
    }
    let mut message = format!("{error:?}");
    message.truncate(message.find(", but found '").unwrap_or(message.len()));
    message
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn an_error_quotes_nothing_of_a_file_that_is_no_proto() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        for text in ["hunter2", "\"hunter2\"", "// a\npackage a hunter2"] {
            fs::write(&path, text).unwrap();
            let refused = compile(&path).unwrap_err();
            assert!(
                refused.contains(": expected ") && !refused.contains("hunter2"),
                "{refused}"
            );
        }
    }

    #[test]
    fn files_and_their_imports_are_read_as_they_were_saved() {
        let directory = tempfile::tempdir().unwrap();
        let (main, imported) = (directory.path().join("a.proto"), directory.path().join("b.proto"));
        let text = "\u{feff}syntax = \"proto3\";\r\nimport \"b.proto\";\r\nmessage A { B b = 1; }\r\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(&main, utf16).unwrap();
        fs::write(
            &imported,
            b"\xef\xbb\xbfsyntax = \"proto3\"; // J\xc3\xb6rg\rmessage B {}\r",
        )
        .unwrap();
        assert!(compile(&main).unwrap().get_message_by_name("B").is_some());
        fs::write(&imported, b"syntax = \"proto3\";\nmessage J\xf6rg {}").unwrap();
        let refused = compile(&main).unwrap_err();
        assert!(
            refused.contains("b.proto: line 2, column 10: a character is not in UTF-8"),
            "{refused}"
        );
    }
}
