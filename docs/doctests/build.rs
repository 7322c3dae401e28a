//! Joins the blocks of a guide that form one program, which a doctest cannot do.
#![expect(clippy::disallowed_methods, reason = "cargo names the directory")]

fn main() {
    const GUIDE: &str = "../use/bare-core.md";
    println!("cargo::rerun-if-changed={GUIDE}");
    let guide = std::fs::read_to_string(GUIDE).unwrap();
    let code = |block: &str| Some(block.split_once('\n')?.1.split_once("```")?.0.to_owned());
    let program = String::from_iter(guide.split("```rust").skip(1).filter_map(code));
    std::fs::write(std::env::var("OUT_DIR").unwrap() + "/bare_core.rs", program).unwrap();
}
