//! Compiles the schemas without `protoc`.

use prost::Message as _;

#[expect(clippy::disallowed_methods, reason = "cargo names the output directory")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let files = protox::compile(
        ["lock.proto", "election.proto", "health.proto", "store.proto"],
        ["proto"],
    )?;
    let out = std::path::PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), files.encode_to_vec())?;
    Ok(prost_build::Config::new().compile_fds(files)?)
}
