//! `lessor-server`: one member of a cluster that serves etcd's v3 protocol. docs/operate/server.md is the manual.

fn main() -> std::process::ExitCode {
    lessor_server::internal::main()
}
