//! Arguments of `plugin`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::{Build, KeptArtifacts, Language, Push, ReportFormat, Target};

/// Options of `plugin`.
#[derive(Clone, Debug, Args)]
pub struct Plugin {
    /// Subcommand.
    #[command(subcommand)]
    pub command: PluginCommand,
}

/// Commands for the author of a plugin. Only `replay` needs a cluster.
#[derive(Clone, Debug, Subcommand)]
pub enum PluginCommand {
    /// Make a small project in Rust, C, Go, Python or JavaScript
    New(NewPlugin),
    /// Build a component from a project with the toolchain of its language
    Build(Build),
    /// Run the cases of a project, and check what a cluster relies on
    Test(TestPlugin),
    /// Measure the time to load a component, its memory, and what calls cost
    Bench(BenchPlugin),
    /// Push a component to a registry, from which clusters load it
    Push(Push),
    /// Ask a scheduler component about pods that a cluster has placed, before anyone installs it
    Replay(ReplayPlugin),
}

/// World of a plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum PluginKind {
    /// Accepts, changes or refuses writes
    Admission,
    /// Speaks with the provider of the machines
    Cloud,
    /// Brings the cluster in line with objects of one resource
    Controller,
    /// Refuses or prefers nodes for pods
    Scheduler,
}

/// Options of `plugin new`.
#[derive(Clone, Debug, Args)]
pub struct NewPlugin {
    /// Language of the plugin
    #[arg(short, long, value_enum, default_value = "rust")]
    pub language: Language,
    /// World of the plugin
    #[arg(short, long, value_enum, default_value = "scheduler")]
    pub world: PluginKind,
    /// Folder of the project, new or empty; it gives the project its name
    pub dir: PathBuf,
}

/// Options of `plugin test`.
#[derive(Clone, Debug, Args)]
pub struct TestPlugin {
    /// Folder of the project, which was built and has a folder `cases`
    #[arg(default_value = ".")]
    pub dir: PathBuf,
    /// The component [default: DIR/NAME.wasm, as `plugin build` writes it]
    #[arg(long, value_name = "FILE")]
    pub component: Option<PathBuf>,
    /// Format of the output; text by default
    #[arg(short, long, value_enum)]
    pub output: Option<ReportFormat>,
}

/// Options of `plugin bench`.
#[derive(Clone, Debug, Args)]
pub struct BenchPlugin {
    /// The component, as `plugin build` writes it
    pub component: PathBuf,
    /// Set a value that the component reads
    #[arg(long = "setting", value_name = "KEY=VALUE", value_parser = super::wasm::variable)]
    pub settings: Vec<(String, String)>,
    /// Nodes for a scheduler component
    #[arg(long, value_name = "NUMBER", default_value_t = 1000)]
    pub nodes: usize,
}

/// Options of `plugin replay`.
#[derive(Clone, Debug, Args)]
pub struct ReplayPlugin {
    /// The component, as `plugin build` writes it
    pub component: PathBuf,
    /// Look at pods that were placed since this time ago, as far as the cluster remembers
    #[arg(long, value_name = "TIME", default_value = "1h")]
    pub since: String,
    /// Set a value that the component reads
    #[arg(long = "setting", value_name = "KEY=VALUE", value_parser = super::wasm::variable)]
    pub settings: Vec<(String, String)>,
    /// Factor of its scores
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    pub weight: u8,
    /// Name of the Plugin object that it would replace [default: the name of the file]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Format of the output; a table by default
    #[arg(short, long, value_enum)]
    pub output: Option<ReportFormat>,
    /// Directory for plugins
    #[command(flatten)]
    pub kept: KeptArtifacts,
    /// Cluster
    #[command(flatten)]
    pub target: Target,
}
