//! `doctor`: reports what this machine lacks for Bireme, what that costs, and how to get it.
//!
//! Facts are gathered once. Every check is a pure function of them.

mod checks;
mod facts;
mod firewall;
mod peers;
mod report;
mod sysctls;

use std::process::ExitCode;

use anyhow::Context;
use cli::arguments::{Doctor, ReportFormat};
use runtime_contract::privileges::Privileges;

use crate::roles::addresses::LISTEN;
use crate::roles::settings::default_data_dir;
use facts::Facts;

/// Prints the report. The exit code is a failure if a cluster cannot run here, but not if it only runs with limits.
///
/// # Errors
/// When the report cannot be printed, or there is no default data directory.
pub(crate) fn run(doctor: &Doctor, privileges: Privileges) -> anyhow::Result<ExitCode> {
    let data = doctor.data_dir.clone().map_or_else(|| default_data_dir(privileges), Ok)?;
    let facts = Facts::gather(privileges, &data, doctor.listen.unwrap_or(LISTEN));
    let findings = checks::all(&facts);
    let text = match doctor.output {
        None => report::table(&findings),
        Some(ReportFormat::Json) => report::json(&findings),
    };
    cli::output::text(&text).context("cannot print the report")?;
    let can_run = findings.iter().all(|finding| finding.outcome.can_run());
    Ok(if can_run { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
