//! Finds kubeconfigs, and merges those that `KUBECONFIG` lists.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use kube::config::{Kubeconfig, KubeconfigError};
use serde_json::Value;
use std_ext::error_chain;

use super::{CommandError, Result};

/// Fields with paths, which are relative to the kubeconfig: the list, and the field in its items.
const PATH_FIELDS: [(&str, &str); 5] = [
    ("clusters", "/cluster/certificate-authority"),
    ("users", "/user/client-certificate"),
    ("users", "/user/client-key"),
    ("users", "/user/tokenFile"),
    ("users", COMMAND_FIELD),
];
/// Program of a credential plugin. A name without a slash is looked up in `PATH`.
const COMMAND_FIELD: &str = "/user/exec/command";

/// Kubeconfigs of a command, merged.
#[derive(Debug)]
pub(super) struct FoundKubeconfig {
    pub(super) config: Kubeconfig,
    /// Paths of the files, for messages.
    pub(super) paths: String,
    /// Path of the file, if there is only one.
    pub(super) only_path: Option<PathBuf>,
}

/// Reads the file that the command names or those of `KUBECONFIG`, else that of `up` on this machine (`local`) or
/// the user's.
pub(super) fn find(named: Option<&Path>, local: Option<&Path>) -> Result<FoundKubeconfig> {
    if let Some(path) = named {
        return read([path.to_owned()].into(), true);
    }
    let listed = std::env::var_os("KUBECONFIG").unwrap_or_default();
    let listed: Vec<PathBuf> = std::env::split_paths(&listed).filter(|path| !path.as_os_str().is_empty()).collect();
    if !listed.is_empty() {
        return read(listed, false);
    }
    let in_home = std::env::var_os("HOME").map(|home| Path::new(&home).join(".kube/config"));
    let found = [local.map(Path::to_owned), in_home].into_iter().flatten().find(|path| path.exists());
    read([found.ok_or(CommandError::NoCluster)?].into(), true)
}

/// Reads files and merges them: the first file that has a cluster, a user, a context or a current context determines
/// it. Files of a list may be missing, but not all.
fn read(paths: Vec<PathBuf>, must_exist: bool) -> Result<FoundKubeconfig> {
    let names = paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ");
    let unusable =
        |path: &Path, error: &KubeconfigError| CommandError::Kubeconfig(path.display().to_string(), cause_of(error));
    let only_path = paths.first().filter(|_| paths.len() == 1).cloned();

    let mut merged: Option<Kubeconfig> = None;
    let mut missing = None;
    for path in paths {
        let mut config = match read_file(&path) {
            Ok(config) => config,
            Err(KubeconfigError::ReadConfig(error, _)) if !must_exist && error.kind() == ErrorKind::NotFound => {
                missing = Some(CommandError::File(path, error));
                continue;
            }
            Err(KubeconfigError::ReadConfig(error, _)) if error.kind() == ErrorKind::PermissionDenied => {
                return Err(CommandError::KubeconfigDenied(path));
            }
            // The message of kube's error already contains its cause, which a chain would print twice.
            Err(KubeconfigError::ReadConfig(error, _)) => return Err(CommandError::File(path, error)),
            Err(error) => return Err(unusable(&path, &error)),
        };

        // kubectl writes an empty name when the current context is deleted.
        config.current_context = config.current_context.filter(|name| !name.is_empty());
        merged = Some(match merged {
            Some(merged) => merged.merge(config).map_err(|error| unusable(&path, &error))?,
            None => config,
        });
    }

    match merged {
        Some(config) => Ok(FoundKubeconfig { config, paths: names, only_path }),
        None => Err(missing.unwrap_or(CommandError::NoCluster)),
    }
}

/// Reads a file. kube refuses `null` in some fields for which kubectl writes or accepts it.
fn read_file(path: &Path) -> std::result::Result<Kubeconfig, KubeconfigError> {
    Kubeconfig::read_from(path).or_else(|error| read_without_nulls(path).ok_or(error))
}

fn read_without_nulls(path: &Path) -> Option<Kubeconfig> {
    let mut config = api_wire::yaml::read_document(&std::fs::read(path).ok()?).ok()?.value;
    remove_nulls(&mut config);

    let dir = path.parent()?;
    for (list, field) in PATH_FIELDS {
        let items = config.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for value in items.filter_map(|item| item.pointer_mut(field)) {
            let file = value.as_str()?;
            if !file.is_empty() && (field != COMMAND_FIELD || file.contains('/')) {
                *value = dir.join(file).to_str()?.into();
            }
        }
    }
    serde_json::from_value(config).ok()
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            // kube requires this field, and accepts any value.
            fields.retain(|name, value| !value.is_null() || name == "extension");
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

fn cause_of(error: &KubeconfigError) -> String {
    // Further lines quote the file, which may hold credentials.
    error_chain(error).lines().next().unwrap_or_default().to_owned()
}

/// Whether the cluster of the current context has a proxy of its own.
pub(super) fn names_proxy(config: &Kubeconfig) -> bool {
    let context = config.contexts.iter().find(|context| Some(&context.name) == config.current_context.as_ref());
    let cluster = context.and_then(|context| Some(&context.context.as_ref()?.cluster));
    let cluster = config.clusters.iter().find(|listed| Some(&listed.name) == cluster);
    let proxy = cluster.and_then(|listed| listed.cluster.as_ref()?.proxy_url.as_ref());
    proxy.is_some_and(|url| !url.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(dir: &Path, name: &str, cluster: &str, server: &str, context: &str) -> PathBuf {
        let path = dir.join(name);
        let text = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: {context}\nclusters:\n- name: {cluster}\n  cluster: {{server: '{server}', \
             certificate-authority: {name}.pem}}\ncontexts:\n- name: {cluster}\n  context: {{cluster: {cluster}, user: u}}\n"
        );
        std::fs::write(&path, text).unwrap();
        path
    }

    #[test]
    fn the_first_file_that_has_an_entry_determines_it() {
        let dir = tempfile::tempdir().unwrap();
        let (missing, other) = (dir.path().join("missing"), dir.path().join("sub"));
        std::fs::create_dir(&other).unwrap();
        let first = write(dir.path(), "a", "one", "https://first:1", "''");
        let second = write(&other, "b", "one", "https://second:1", "two");
        let third = write(&other, "c", "two", "https://third:1", "one");
        let found = read(vec![missing.clone(), first, second, third], false).unwrap().config;
        let clusters = found.clusters.iter().map(|named| {
            let cluster = named.cluster.as_ref().unwrap();
            (named.name.as_str(), cluster.server.as_deref().unwrap(), cluster.certificate_authority.clone().unwrap())
        });
        let authority = |path: &Path| path.display().to_string();
        let expected = [
            ("one", "https://first:1", authority(&dir.path().join("a.pem"))),
            ("two", "https://third:1", authority(&other.join("c.pem"))),
        ];
        assert_eq!(clusters.collect::<Vec<_>>(), expected);
        assert_eq!(found.current_context.as_deref(), Some("two"));
        assert!(read(vec![missing.clone()], false).unwrap_err().to_string().contains("cannot read"));
        assert!(matches!(read(vec![missing], true), Err(CommandError::File(..))));
    }

    #[test]
    fn a_syntax_error_does_not_quote_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        std::fs::write(&path, "users:\n- name: u\n  user:\n    token: hunter2\n   a: [\n").unwrap();
        let error = read(vec![path], true).unwrap_err().to_string();
        assert!(error.contains("line") && !error.contains("hunter2"), "{error}");
    }

    #[test]
    fn null_is_read_as_absent() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let text = "users:\n- name: u\n  user:\n    tokenFile: token\n    auth-provider: {name: oidc, config: null}\n    \
                    exec: {command: aws, provideClusterInfo: null}\n";
        std::fs::write(&path, text).unwrap();
        let user = read_file(&path).unwrap().auth_infos.remove(0).auth_info.unwrap();
        assert_eq!(user.token_file.map(PathBuf::from), Some(dir.path().join("token")));
        assert_eq!(user.exec.unwrap().command.as_deref(), Some("aws"));

        std::fs::write(&path, "users: 5").unwrap();
        assert!(read_file(&path).is_err());
    }
}
