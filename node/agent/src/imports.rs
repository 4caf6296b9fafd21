//! Summary of a Wasm artifact's imports, for events.

/// Length in characters after which further packages are only counted: the imports of an ordinary component fit.
const LENGTH_MAX: usize = 600;

/// The same for the list of unimplemented imports, which follows.
const UNIMPLEMENTED_LENGTH_MAX: usize = 300;

/// A clause about an image's imports; empty if it has none, as Linux images.
pub(crate) fn describe(imports: &[String], unimplemented: &[String]) -> String {
    let implemented: Vec<String> = imports.iter().filter(|name| !unimplemented.contains(name)).cloned().collect();
    list(", which imports ", &implemented, LENGTH_MAX)
        + &list(
            "; these imports are not implemented, and calls to them fail: ",
            unimplemented,
            UNIMPLEMENTED_LENGTH_MAX,
        )
}

/// Lists imports after an introduction; empty if there are none.
fn list(introduction: &str, imports: &[String], length_max: usize) -> String {
    let packages = packages(imports);
    let mut text = String::new();
    for (nth, (package, members)) in packages.iter().enumerate() {
        if text.len() > length_max {
            let remaining = packages.len() - nth;
            return format!("{text} and {remaining} more packages");
        }
        text.push_str(if nth == 0 { introduction } else { ", " });
        text.push_str(package);
        if !members.is_empty() {
            text.push_str(&format!(" ({})", members.join(", ")));
        }
    }
    text
}

/// Interfaces by package and version, functions by module, in the artifact's order.
fn packages(imports: &[String]) -> Vec<(String, Vec<&str>)> {
    let mut packages: Vec<(String, Vec<&str>)> = Vec::new();
    for import in imports {
        let (package, member) = split_import(import);
        match packages.iter_mut().find(|(existing, _)| *existing == package) {
            Some((_, members)) => members.extend(member),
            None => packages.push((package, member.into_iter().collect())),
        }
    }
    packages
}

/// Splits an import: `wasi:io/poll@0.2.0` is `poll` of `wasi:io@0.2.0`, and `env::log` is `log` of `env`.
fn split_import(import: &str) -> (String, Option<&str>) {
    if let Some((module, function)) = import.split_once("::") {
        return (module.to_owned(), Some(function));
    }
    match import.split_once('/') {
        Some((package, rest)) => match rest.split_once('@') {
            Some((interface, version)) => (format!("{package}@{version}"), Some(interface)),
            None => (package.to_owned(), Some(rest)),
        },
        None => (import.to_owned(), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(imports: &[&str], text: &str) {
        let imports: Vec<_> = imports.iter().map(ToString::to_string).collect();
        let unimplemented: Vec<_> = imports.iter().filter(|name| name.starts_with("fermyon:")).cloned().collect();
        assert_eq!(describe(&imports, &unimplemented), text);
    }

    #[test]
    fn imports_are_listed_by_package() {
        check(&[], "");
        check(
            &["wasi:cli/exit@0.2.0", "wasi:io/poll@0.2.0", "wasi:cli/stdout@0.2.0", "wasi:io/poll@0.2.3", "log"],
            ", which imports wasi:cli@0.2.0 (exit, stdout), wasi:io@0.2.0 (poll), wasi:io@0.2.3 (poll), log",
        );
        check(&["env::log", "env::exit"], ", which imports env (log, exit)");
    }

    #[test]
    fn unimplemented_imports_are_listed_separately() {
        check(
            &["fermyon:spin/llm@2.0.0", "wasi:io/poll@0.2.0", "fermyon:spin/mqtt@2.0.0"],
            ", which imports wasi:io@0.2.0 (poll); these imports are not implemented, and calls to them fail: \
             fermyon:spin@2.0.0 (llm, mqtt)",
        );
    }

    #[test]
    fn many_imports_are_counted() {
        let many: Vec<String> = (0..500).map(|nth| format!("some:package/interface@{nth}.0.0")).collect();
        let text = describe(&many, &[]);
        assert!(text.len() < LENGTH_MAX * 2 && text.ends_with(" more packages"), "{text}");
    }
}
