//! The calls that the build script of `raft-proto` makes to `protobuf-build`, on a pure-Rust parser.
//!
//! The published crate runs `protoc`. It bundles none for Apple Silicon and accepts only version 3.x.

use std::path::PathBuf;
use std::{env, fs};

/// Generates Rust modules from `.proto` files into `$OUT_DIR/protos`. Errors panic, which fails the build script.
#[derive(Debug, Default)]
pub struct Builder {
    inputs: Vec<PathBuf>,
    includes: Vec<PathBuf>,
}

impl Builder {
    /// A builder with no inputs.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the `.proto` files in a directory.
    pub fn search_dir_for_protos(&mut self, directory: &str) -> &mut Self {
        for entry in fs::read_dir(directory).expect("cannot list the .proto files") {
            let path = entry.expect("cannot list the .proto files").path();
            if path.extension().is_some_and(|extension| extension == "proto") {
                self.inputs.push(path);
            }
        }
        self.inputs.sort();
        self
    }

    /// Adds directories in which imports are resolved.
    pub fn includes(&mut self, directories: &[String]) -> &mut Self {
        self.includes.extend(directories.iter().map(PathBuf::from));
        self
    }

    /// Has no effect: the parser embeds the well-known types and `rustproto.proto`.
    pub fn include_google_protos(&mut self) -> &mut Self {
        self
    }

    /// Writes one module per input, and a `mod.rs` that declares them.
    #[expect(
        clippy::disallowed_methods,
        reason = "cargo configures build scripts through the environment"
    )]
    pub fn generate(&self) {
        let out = PathBuf::from(env::var_os("OUT_DIR").expect("OUT_DIR is not set")).join("protos");
        fs::create_dir_all(&out).expect("cannot create $OUT_DIR/protos");
        protobuf_codegen_pure::Codegen::new()
            .inputs(&self.inputs)
            .includes(&self.includes)
            .out_dir(&out)
            .run()
            .expect("cannot compile the .proto files");
        let names = self.inputs.iter().filter_map(|input| input.file_stem());
        let modules: String = names.map(|name| format!("pub mod {};\n", name.display())).collect();
        fs::write(out.join("mod.rs"), modules).expect("cannot write mod.rs");
    }
}
