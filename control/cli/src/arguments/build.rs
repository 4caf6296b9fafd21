//! Arguments of `build`.

use std::path::PathBuf;

use clap::Args;

/// Options of `build`.
#[derive(Clone, Debug, Default, Args)]
pub struct BuildImage {
    /// Directory with the files of the build
    #[arg(value_name = "DIR", default_value = ".")]
    pub context: PathBuf,
    /// Name of the image; can be repeated [default: the name of the directory]
    #[arg(short, long = "tag", value_name = "NAME")]
    pub tags: Vec<String>,
    /// Path of the Dockerfile [default: `Dockerfile` or `Containerfile` in the directory]
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Stage to build [default: the last one]
    #[arg(long, value_name = "STAGE")]
    pub target: Option<String>,
    /// Value of an ARG, as `NAME=VALUE`, or `NAME` to take it from the environment; can be repeated
    #[arg(long = "build-arg", value_name = "ARG")]
    pub arguments: Vec<String>,
    /// Label of the image, as `KEY=VALUE`; can be repeated
    #[arg(long = "label", value_name = "LABEL")]
    pub labels: Vec<String>,
    /// Secret for `RUN --mount=type=secret`, as `id=NAME,src=FILE` or `id=NAME,env=VARIABLE`; can be repeated
    #[arg(long = "secret", value_name = "SECRET")]
    pub secrets: Vec<String>,
    /// Platform of the image, such as `linux/arm64` or `wasi/wasm` [default: that of this machine]
    #[arg(long, value_name = "PLATFORM")]
    pub platform: Option<String>,
    /// Network of RUN instructions: `none`, `host`, or the name of a Docker network
    #[arg(long, value_name = "NETWORK")]
    pub network: Option<String>,
    /// Run all steps, even those that are cached
    #[arg(long)]
    pub no_cache: bool,
    /// Pull base images, even if the node has them
    #[arg(long)]
    pub pull: bool,
    /// Data directory of the cluster [default: the engine in DOCKER_HOST if it is Bireme's, or else `/var/lib/bireme`]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}
