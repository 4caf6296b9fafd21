//! Controllers of cgroup v2. A cgroup has one only if all its ancestors list it in `cgroup.subtree_control`.

use std::path::Path;

use super::{CgroupError, Controller, evacuation, files};

/// File with the controllers that a cgroup enables for its children.
const FILE: &str = "cgroup.subtree_control";

/// Enables controllers for the cgroup `name`, which need not exist yet. Creates its missing ancestors.
pub(super) fn enable(root: &Path, name: &str, wanted: &[Controller]) -> Result<(), CgroupError> {
    let group = root.join(name);

    // The search begins at the parent, because the node's own cgroups further up usually have the controllers already.
    let ancestors = group.ancestors().skip(1).take_while(|dir| dir.starts_with(root));
    let changes = ancestors.map(|dir| (dir, change_for(dir, wanted))).take_while(|(_, change)| !change.is_empty());
    let changes: Vec<_> = changes.collect();

    for (dir, change) in changes.into_iter().rev() {
        super::group::create(dir).map_err(|source| CgroupError::io("create", dir, source))?;
        match files::write(&dir.join(FILE), &change) {
            Err(CgroupError::Io { source, path, .. }) if source.raw_os_error() == Some(libc::EBUSY) => {
                if dir != root {
                    return Err(CgroupError::Occupied { path });
                }
                evacuation::enable_in_root(root, &change)?;
            }
            result => result?,
        }
    }
    Ok(())
}

/// Like [`enable`], but does nothing if the tree lacks the controller.
pub(super) fn enable_if_available(root: &Path, name: &str, controller: Controller) -> Result<(), CgroupError> {
    let available = files::read(&root.join("cgroup.controllers"))?;
    let is_available = available.split_whitespace().any(|name| name == controller.name());
    if is_available { enable(root, name, &[controller]) } else { Ok(()) }
}

/// Returns what to write to a directory's file to enable the `wanted` controllers; empty if all are enabled.
fn change_for(dir: &Path, wanted: &[Controller]) -> String {
    // The directory may not exist yet. Any other error occurs again when the file is written.
    let enabled = files::read(&dir.join(FILE)).unwrap_or_default();
    let is_enabled = |controller: &Controller| enabled.split_whitespace().any(|name| name == controller.name());
    let missing = wanted.iter().filter(|controller| !is_enabled(controller));
    missing.map(|controller| format!("+{}", controller.name())).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Enables CPU and memory for `node/pod/container` in a tree of plain files, and returns what was written to them.
    fn written(enabled: [&str; 3]) -> Vec<String> {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("node/pod")).unwrap();
        let paths = ["", "node", "node/pod"].map(|dir| root.path().join(dir).join(FILE));
        paths.iter().zip(enabled).for_each(|(path, text)| fs::write(path, text).unwrap());

        enable(root.path(), "node/pod/container", &[Controller::Cpu, Controller::Memory]).unwrap();
        paths.iter().map(|path| fs::read_to_string(path).unwrap()).collect()
    }

    #[test]
    fn each_ancestor_gets_only_the_controllers_that_it_lacks() {
        assert_eq!(written(["", "", ""]), ["+cpu +memory"; 3]);
        assert_eq!(written(["cpu memory io", "cpu", ""]), ["cpu memory io", "+memory", "+cpu +memory"]);
        assert_eq!(written(["cpu memory"; 3]), ["cpu memory"; 3]);
    }

    #[test]
    fn a_controller_that_cannot_be_enabled_is_an_error_unless_the_tree_lacks_it() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("cgroup.controllers"), "cpu memory").unwrap();

        enable_if_available(root.path(), "pod", Controller::Hugetlb).unwrap();
        let error = enable_if_available(root.path(), "pod", Controller::Memory).unwrap_err();
        assert!(error.to_string().contains("+memory"), "{error}");
    }
}
