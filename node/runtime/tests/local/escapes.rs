//! Tests that privileged containers cannot change the runtime itself.

use runtime_contract::{Runtime, SandboxConfig, Security};
use sha2::{Digest, Sha256};

use crate::crashes::{shim, zygote};
use crate::node::{Node, shell_config};

/// CVE-2019-5736 with all privileges that a pod can have: no container can open the program of a running shim, the
/// zygote or a pause process for writing, so that later starts cannot run foreign code.
pub(crate) async fn privileged_containers_cannot_write_the_runtimes_program() {
    const REFUSED: &str = "stdout F Text file busy\nstdout F Read-only file system\n";
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    let before = digest(&node);
    let privileged = || Security { privileged: true, ..Security::default() };
    // Neither command would change anything if it succeeded, so the check is harmless. For a running program the kernel
    // reports "text file busy" before it reports a read-only mount. Only changing the mode shows whether the mount is
    // read-only.
    let attempt = |pids: &str| {
        format!(
            "for pid in {pids}; do for try in ': >> /proc/$pid/exe' '/bin/busybox chmod u+x /proc/$pid/exe'; do \
             {{ eval \"$try\" && echo done; }} 2>&1 | /bin/busybox sed 's/.*: //'; done; done; exit 0"
        )
    };

    let host_pid = SandboxConfig { host_pid: true, ..node.sandbox_config("seeing") };
    node.runtime.run_pod_sandbox(host_pid).await.unwrap();
    let shim = shim(&node).await;
    let mut config = shell_config("seeing", &image, &attempt(&format!("{shim} {}", zygote(&node, shim))));
    config.security = privileged();
    let id = node.start_container(config).await;
    assert_eq!(node.wait_for_exit(&id).await.code, 0);
    assert_eq!(node.read_log(&id).await, REFUSED.repeat(2));

    node.runtime
        .run_pod_sandbox(SandboxConfig { share_processes: true, ..node.sandbox_config("sharing") })
        .await
        .unwrap();
    let mut config = shell_config("sharing", &image, &attempt("1"));
    config.security = privileged();
    let id = node.start_container(config).await;
    assert_eq!(node.wait_for_exit(&id).await.code, 0);
    assert_eq!(node.read_log(&id).await, REFUSED);
    assert_eq!(digest(&node), before, "the runtime's program was changed");
}

fn digest(node: &Node) -> Vec<u8> {
    Sha256::digest(std::fs::read(&node.config.exe).unwrap()).to_vec()
}
