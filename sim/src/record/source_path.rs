//! Source paths without the parts that depend on the build machine.

/// Shortens the path of a source file, as the compiler reported it, to a form that is equal on all machines.
pub(crate) fn portable(file: &str) -> String {
    let parts: Vec<&str> = file.split(['/', '\\']).collect();
    let is_external = matches!(parts[0], "" | "..") || parts[0].ends_with(':');
    let known = (0..parts.len()).rev().find_map(|at| match &parts[at..] {
        ["registry", "src", _, rest @ ..]
        | ["git", "checkouts", _, _, rest @ ..]
        | ["rustlib", "src", "rust", rest @ ..]
        | ["", "rustc", _, rest @ ..]
            if is_external && rest.len() > 1 =>
        {
            Some(rest.join("/"))
        }
        ["build", package, "out", rest @ ..] => {
            let (package, _hash) = package.rsplit_once('-')?;
            Some(format!("{package}/out/{}", rest.join("/")))
        }
        _ => None,
    });
    known.unwrap_or_else(|| {
        // A path or vendored dependency: keep the package's directory, or else only the file name.
        let src = parts.iter().rposition(|part| *part == "src");
        let package = src.map_or(parts.len() - 1, |src| src.saturating_sub(1));
        parts[if is_external { package } else { 0 }..].join("/")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_specific_prefixes_are_removed() {
        for (file, expected) in [
            ("hosts/raft/src/peer.rs", "hosts/raft/src/peer.rs"),
            (
                "/home/ann/.cargo/registry/src/index-12ab/raft-0.7.0/src/raft.rs",
                "raft-0.7.0/src/raft.rs",
            ),
            (r"C:\Users\ann\.cargo\registry\src\index-12ab\fnv-1.0.7\lib.rs", "fnv-1.0.7/lib.rs"),
            (
                "/cargo/git/checkouts/lessor-12ab/34cd/hosts/raft/src/peer.rs",
                "hosts/raft/src/peer.rs",
            ),
            ("/rustc/12ab/library/core/src/time.rs", "library/core/src/time.rs"),
            (
                "/home/ann/stable/lib/rustlib/src/rust/library/core/src/time.rs",
                "library/core/src/time.rs",
            ),
            ("/home/ann/target/debug/build/raft-proto-12ab/out/pb.rs", "raft-proto/out/pb.rs"),
            ("/home/ann/src/checkout/lessor/src/member.rs", "lessor/src/member.rs"),
            ("../../ann/lessor/src/member.rs", "lessor/src/member.rs"),
            ("/home/ann/main.rs", "main.rs"),
            ("", ""),
        ] {
            assert_eq!(portable(file), expected);
        }
    }
}
