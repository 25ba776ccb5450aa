//! Compiles `.proto` files with what they import.

use crate::shared::named_file;
use prost_reflect::DescriptorPool;
use protox::{
    Compiler, Error,
    file::{ChainFileResolver, File, FileResolver, GoogleFileResolver, IncludeFileResolver},
};
use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

/// Kong: imports are looked for here, and beside the file.
const INCLUDED: [&str; 3] = ["/usr/local/kong/include", "/usr/local/include", "/usr/include"];

/// The annotations that bind methods to URLs. Services import them by these names, and few machines have the
/// files.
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

/// # Errors
/// What is wrong with the file, or with one that it imports.
pub(super) fn compile(path: &Path) -> Result<DescriptorPool, String> {
    // One that is not there may be among the imports.
    if let Err(error) = named_file::check(path)
        && error.kind() != ErrorKind::NotFound
    {
        return Err(format!("{}: {error}", path.display()));
    }
    let directory = path.parent().unwrap_or(Path::new("."));
    let mut resolver = ChainFileResolver::new();
    let directories = INCLUDED.iter().map(PathBuf::from);
    for directory in [directory.to_owned()].into_iter().chain(directories) {
        resolver.add(IncludeFileResolver::new(directory));
    }
    resolver.add(GoogleFileResolver::new());
    resolver.add(Annotations);
    let mut compiler = Compiler::with_file_resolver(resolver);
    compiler.include_imports(true);
    match compiler.open_file(path) {
        Ok(compiler) => Ok(compiler.descriptor_pool()),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}
