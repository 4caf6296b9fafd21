//! Generates the messages of BuildKit's protocol, and the server side of its two services.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let interface = protox::compile(["control.proto", "bridge.proto", "session.proto"], ["proto"])?;
    tonic_prost_build::configure()
        .build_client(false)
        .use_arc_self(true)
        .btree_map(".")
        .bytes(".")
        .compile_fds(interface)?;
    Ok(())
}
