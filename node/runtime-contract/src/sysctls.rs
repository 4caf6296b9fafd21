//! Kernel settings that are separate for each pod.

/// Prefixes of the settings that are separate for each namespace (namespaces(7)).
const NAMESPACED: [(&str, Namespace); 5] = [
    ("kernel.msg", Namespace::Ipc),
    ("kernel.sem", Namespace::Ipc),
    ("kernel.shm", Namespace::Ipc),
    ("fs.mqueue.", Namespace::Ipc),
    ("net.", Namespace::Net),
];

/// Kind of namespace that has its own value of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Namespace {
    /// System V IPC and POSIX message queues.
    Ipc,
    /// Network.
    Net,
}

impl Namespace {
    /// Returns the namespace of a setting by its [`normalize_name`] form; `None` if the setting applies to the whole
    /// node.
    #[must_use]
    pub fn of(name: &str) -> Option<Self> {
        NAMESPACED.iter().find(|(prefix, _)| name.starts_with(prefix)).map(|(_, namespace)| *namespace)
    }
}

/// Normalizes the name of a setting: `net/ipv4/conf/eth0.1/forwarding` and `net.ipv4.conf.eth0/1.forwarding` are the
/// same one (sysctl.d(5)). The first `.` or `/` is the separator.
#[must_use]
pub fn normalize_name(name: &str) -> String {
    let exchange = |letter| match letter {
        '.' => '/',
        '/' => '.',
        other => other,
    };
    match name.find(['.', '/']) {
        Some(at) if name[at..].starts_with('/') => name.chars().map(exchange).collect(),
        _ => name.to_owned(),
    }
}
