//! The binary: parses the arguments, runs a role or a command, and returns an exit code. All real work is in the
//! crates.

mod roles;
mod commands;

use std::path::PathBuf;
use std::process::ExitCode;

use backup::commands::{repository, volume};
use cli::arguments::{Arguments, Command, KubeContext, VolumeCommand};
use runtime_contract::privileges::Privileges;

use commands::this_machine::ThisMachine;
use roles::process_setup::single_threaded_runtime;

fn main() -> ExitCode {
    roles::oom_score::reset_for_role();

    // These roles fork or enter namespaces, so they must run before any thread starts.
    if let Some(code) = runtime::roles::run_if_role() {
        return ExitCode::from(u8::try_from(code).unwrap_or(1));
    }
    if std::env::args().nth(1).as_deref() == Some(wasm::plugins::CHILD_ROLE) {
        return wasm::plugins::child_main();
    }
    let outcome = run();
    match outcome {
        Ok(code) => code,
        Err(error) => {
            cli::output::long_note(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run() -> anyhow::Result<ExitCode> {
    // The TLS provider must be installed before anything uses TLS.
    crypto::provider().install_default().map_err(|_| anyhow::anyhow!("a TLS provider was installed twice"))?;
    match std::env::args().nth(1).as_deref() {
        Some(roles::launch::SERVER) => return run_with_log(roles::server::run).map(success),
        Some(roles::launch::NODE) => return run_with_log(roles::node::run).map(success),
        Some(daemon::ROLE) => return run_with_log(roles::daemon::run).map(success),
        Some(roles::launch::JANITOR) => return roles::janitor::run().map(success),
        Some(roles::launch::VOLUME_BACKUP) => return backup::volume_schedule::run().map(success),
        Some(rootless::holder::ROLE) => return rootless::holder::run().map(success),
        Some(commands::ci::supervisor::ROLE) => return Ok(commands::ci::supervisor::run()),
        Some(roles::cni::ROLE) => return roles::cni::run(),
        _ => {}
    }
    run_command(Arguments::from_command_line().command, Privileges::detect())
}

/// Runs a command that a user has typed.
fn run_command(command: Command, privileges: Privileges) -> anyhow::Result<ExitCode> {
    let outcome = match command {
        Command::Ci(ci) => return Ok(single_threaded_runtime()?.block_on(commands::ci::run(&ci, privileges))),
        Command::Dev(dev) => single_threaded_runtime()?.block_on(commands::dev::run(&dev, privileges)),
        Command::Upgrade(upgrade) => {
            return single_threaded_runtime()?.block_on(commands::upgrade::run(&upgrade, privileges));
        }
        Command::Completions(options) => commands::manual::print_completions(&options),
        Command::Man(options) => commands::manual::write_pages(&options),
        Command::Doctor(doctor) => return commands::doctor::run(&doctor, privileges),
        Command::Certs(certs) => single_threaded_runtime()?.block_on(commands::certs::run(&certs, privileges)),
        Command::Wasm(wasm) => return sdk::wasm::run(&wasm, &ThisMachine(privileges)),
        Command::Plugin(plugin) => return sdk::plugin::run(&plugin, &ThisMachine(privileges)),
        Command::Up(up) => start(roles::settings::resolve(&up, privileges), up.check),
        Command::Server(server) => start(roles::settings::resolve_server(&server, privileges), server.check),
        Command::Node(node) => start(roles::settings::resolve_node(&node, privileges), node.check),
        Command::Members(members) => {
            run_client_command(&members.target(), privileges, async |client| cli::members::run(client, &members).await)
        }
        Command::Build(build) => single_threaded_runtime()?.block_on(commands::build::run(&build, privileges)),
        Command::Down(down) => commands::down::run(&down, privileges),
        Command::Token(token) => run_client_command(&token.target(), privileges, async |client| {
            commands::token::run(client, &token, &seam::Seam::real()).await
        }),
        Command::User(user) => {
            run_client_command(&user.target(), privileges, async |client| commands::user::run(client, &user).await)
        }
        Command::Backup(options) => backup::commands::backup::run(&options, local_kubeconfig(privileges).as_deref()),
        Command::Restore(restore) => commands::restore::run(&restore, privileges),
        Command::Recover(recover) => commands::recover::run(&recover, privileges),
        Command::Volume(command) => run_volume(&command, privileges),
        Command::Demo(demo) => single_threaded_runtime()?.block_on(commands::demo::run(&demo, privileges)),
        Command::Get(get) => {
            run_in_context(&get.target, &get.context, privileges, async |client| cli::get::run(client, &get).await)
        }
        Command::Dashboard(options) => run_client_command(&options.target, privileges, async |client| {
            commands::dashboard::run(client, &options).await
        }),
        Command::Net(net) => {
            return run_client_command(net.target(), privileges, async |client| commands::net::run(client, &net).await);
        }
        Command::Image(image) => {
            run_client_command(&image.target(), privileges, async |client| commands::image::run(client, image).await)
        }
        Command::Apply(apply) => run_in_context(&apply.target, &apply.context, privileges, async |client| {
            cli::apply::run(client, &apply).await
        }),
        Command::Delete(delete) => run_in_context(&delete.target, &delete.context, privileges, async |client| {
            cli::delete::run(client, &delete).await
        }),
        Command::Logs(logs) => run_in_context(&logs.log.target, &logs.context, privileges, async |client| {
            cli::logs::print(client, &logs).await
        }),
        Command::Why(why) => run_in_context(&why.target, &why.context, privileges, async |client| {
            why::run(client, &why, &ThisMachine(privileges)).await
        }),
    };
    outcome.map(success)
}

/// Runs the parts of a cluster that belong on this machine, or only checks that they can start.
fn start(settings: anyhow::Result<roles::settings::Settings>, only_check: bool) -> anyhow::Result<()> {
    if only_check {
        return single_threaded_runtime()?.block_on(roles::preflight::run(&settings?));
    }
    let outcome = settings.and_then(|settings| single_threaded_runtime()?.block_on(roles::up::run(settings)));
    outcome.inspect_err(roles::systemd::notify_failure)
}

/// Runs a command about volumes.
fn run_volume(command: &VolumeCommand, privileges: Privileges) -> anyhow::Result<()> {
    let local = local_kubeconfig(privileges);
    match command {
        VolumeCommand::Backups(options) => volume::list_backups(options),
        VolumeCommand::Check(options) => repository::check(options),
        VolumeCommand::Forget(options) => repository::forget(options),
        VolumeCommand::Restore(options) => volume::restore(options, local.as_deref()),
        VolumeCommand::Replaced(options) => volume::list_replaced(options, local.as_deref()),
        VolumeCommand::Undo(options) => volume::undo(options, local.as_deref()),
        VolumeCommand::Confirm(options) => volume::confirm(options, local.as_deref()),
        VolumeCommand::Move(options) => volume::move_volumes(options, local.as_deref()),
        VolumeCommand::Cancel(options) => volume::cancel(options, local.as_deref()),
        VolumeCommand::AcceptLoss(options) => {
            run_in_context(&options.target, &options.context, privileges, async |client| {
                cli::volume::accept_loss(client, options).await
            })
        }
    }
}

/// Returns the path of the kubeconfig of this machine's default cluster.
fn local_kubeconfig(privileges: Privileges) -> Option<PathBuf> {
    roles::settings::default_data_dir(privileges).ok().map(|dir| dir.join("kubeconfig"))
}

/// Returns the exit code of a command that has none of its own.
fn success(_: ()) -> ExitCode {
    ExitCode::SUCCESS
}

/// Runs a command that is a client of the API.
fn run_client_command<T: Default>(
    target: &cli::arguments::Target,
    privileges: Privileges,
    command: impl AsyncFnOnce(&cli::Client) -> Result<T, cli::CommandError>,
) -> anyhow::Result<T> {
    run_in_context(target, &KubeContext::default(), privileges, command)
}

/// Runs a command that is a client of the API, in a context of the kubeconfig.
fn run_in_context<T: Default>(
    target: &cli::arguments::Target,
    context: &KubeContext,
    privileges: Privileges,
    command: impl AsyncFnOnce(&cli::Client) -> Result<T, cli::CommandError>,
) -> anyhow::Result<T> {
    let local = local_kubeconfig(privileges);
    Ok(single_threaded_runtime()?.block_on(cli::with_client(target, context, local.as_deref(), command))?)
}

/// Runs a child role with its log on standard error.
fn run_with_log(role: fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    roles::logging::init();
    role()
}
