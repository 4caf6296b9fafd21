//! The repository that publishes the packages. The sources name none, so that a fork's releases lead to the fork.

/// Maintainer of packages that are built without `BIREME_MAINTAINER`.
const DEFAULT_MAINTAINER: &str = "The authors of Bireme";

/// The publisher of a build, as its environment names it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) maintainer: String,
    /// URL of the repository.
    pub(crate) homepage: Option<String>,
    /// Tag that is being built.
    pub(crate) tag: Option<String>,
    download_url: Option<String>,
}

impl Origin {
    pub(crate) fn from_environment() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    fn from_variables(lookup: impl Fn(&str) -> Option<String>) -> Self {
        // A workflow passes a variable that the repository does not define as an empty one.
        let variable = |name| lookup(name).filter(|value| !value.is_empty());
        let repository = variable("GITHUB_SERVER_URL").zip(variable("GITHUB_REPOSITORY"));
        Self {
            maintainer: variable("BIREME_MAINTAINER").unwrap_or_else(|| DEFAULT_MAINTAINER.to_owned()),
            homepage: repository.map(|(server, name)| format!("{server}/{name}")),
            tag: variable("GITHUB_REF_NAME").filter(|_| variable("GITHUB_REF_TYPE").as_deref() == Some("tag")),
            download_url: variable("BIREME_DOWNLOAD_URL"),
        }
    }

    /// Returns the URL of the directory from which the files of a version will be downloaded.
    pub(crate) fn download_url(&self, version: &str) -> Option<String> {
        let on_github = || Some(format!("{}/releases/download/v{version}", self.homepage.as_ref()?));
        self.download_url.clone().or_else(on_github)
    }
}

#[test]
fn the_download_url_is_derived_and_never_invented() {
    let url = |variables: &[(&str, &str)]| {
        let lookup = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
        Origin::from_variables(lookup).download_url("1.2.3")
    };
    let (server, name) = (("GITHUB_SERVER_URL", "https://git.example"), ("GITHUB_REPOSITORY", "team/fork"));

    assert_eq!(url(&[("BIREME_DOWNLOAD_URL", "")]), None);
    assert_eq!(url(&[server, name]).unwrap(), "https://git.example/team/fork/releases/download/v1.2.3");
    assert_eq!(url(&[server, name, ("BIREME_DOWNLOAD_URL", "https://dl.example")]).unwrap(), "https://dl.example");
}
