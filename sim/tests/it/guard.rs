//! Has no `cfg`, so that a build without the simulator fails the tests.

#[test]
#[expect(clippy::assertions_on_constants, reason = "it is about how it was built")]
fn simulator_is_built() {
    assert!(
        cfg!(madsim),
        "built without --cfg madsim, so that no simulation was tested: an exported RUSTFLAGS replaces \
         the flags of .cargo/config.toml; unset it"
    );
}
