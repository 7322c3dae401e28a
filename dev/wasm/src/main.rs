//! Prints the digest of each seed.

fn main() {
    for seed in 0..lessor_wasm::seeds() {
        println!("{}", lessor_wasm::digest(seed));
    }
}
