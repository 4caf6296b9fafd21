//! Generates the messages and services of the plugin protocols.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = ["csi.proto", "device_plugin.proto", "pod_resources.proto", "registration.proto"];
    let interfaces = protox::compile(files, ["proto"])?;
    // Some requests contain secrets, which must never be logged.
    let with_secrets = ["Stage", "Publish", "Expand"].map(|call| format!(".csi.v1.Node{call}VolumeRequest"));
    tonic_prost_build::configure().btree_map(".").skip_debug(with_secrets).compile_fds(interfaces)?;
    Ok(())
}
