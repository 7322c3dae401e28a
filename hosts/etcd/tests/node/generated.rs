//! `src/generated` is what the schemas compile to.

use std::fs;
use std::path::Path;

use prost::Message as _;

#[test]
fn generated_code_is_current() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let schemas = ["lock.proto", "election.proto", "health.proto", "store.proto"];
    let descriptors = protox::compile(schemas, [package.join("proto")]).unwrap();
    let fresh = Path::new(env!("CARGO_TARGET_TMPDIR")).join("generated");
    fs::create_dir_all(&fresh).unwrap();
    fs::write(fresh.join("descriptors.bin"), descriptors.encode_to_vec()).unwrap();
    prost_build::Config::new().out_dir(&fresh).compile_fds(descriptors).unwrap();

    let committed = package.join("src/generated");
    for entry in fs::read_dir(&fresh).unwrap() {
        let name = entry.unwrap().file_name();
        assert!(
            fs::read(fresh.join(&name)).ok() == fs::read(committed.join(&name)).ok(),
            "{name:?} is outdated; copy the files of {fresh:?} to {committed:?}"
        );
    }
}
