//! HTTP filters in a cluster, and the tools of their authors.

use crate::docker;
use crate::network::ingress::gateway_definitions;

#[test]
fn a_filter_guards_ingresses_and_routes_and_is_replaced_without_a_failed_request() {
    let variables = [("DEFINITIONS", &*gateway_definitions())];
    docker::run(&mut docker::start(|_| String::new()), ". $SCENARIOS/../plugins/filters.sh", &variables);
}

/// These filters are slow to build.
mod extended {
    use crate::plugins::toolchains::make;
    use crate::wasm::templates::Author;

    /// Passes the template's own cases, and one in which the client claims to be somebody else.
    fn check_template(author: &Author, language: &str) {
        let component = make(author, language, "filter");
        let project = author.folder(&format!("{language}-filter"));
        let case = std::fs::read_to_string(format!("{project}/cases/valid.yaml")).unwrap();
        let case = case.replace("  headers:\n", "  headers:\n    x-user: root\n");
        let case = case.replace("request: {method", "request: {headers: {x-user: ann}, method");
        std::fs::write(format!("{project}/cases/user.yaml"), case).unwrap();

        let output = author.tool.plugin(&["test", &project, "--component", &component]);
        assert!(output.ends_with("4 passed, 0 failed\n"), "{output}");
    }

    #[test]
    fn filters_in_rust_name_the_user() {
        check_template(&Author::new(), "rust");
    }

    #[test]
    fn filters_in_python_name_the_user() {
        check_template(&Author::with_all_toolchains(), "python");
    }
}
