//! The instructions that set variables or change the config. Most methods return the text for the image's history.

use super::ports::PortRange;
use super::stage::{Effect, StagePlanner};
use super::{arguments, signals};
use crate::error::{Error, Result};
use crate::go;
use crate::lint::Rule;
use crate::plan::Action;
use crate::syntax::healthcheck::Healthcheck;
use crate::syntax::instruction::{Assignments, CommandLine};

impl StagePlanner<'_> {
    pub(super) fn arg(&mut self, declarations: &[(String, Option<String>)]) -> Result<String> {
        let build = self.build;
        let mut history = "ARG".to_owned();
        for (name, default) in declarations {
            let value = build.argument(name, || match default {
                Some(default) => self.expand(default).map(Some),
                None => Ok(build.globals.get(name).map(str::to_owned)),
            })?;
            self.linter.check_secret_name("ARG", name, self.lines);
            self.state.arguments.set(name, "");

            history.push_str(&format!(" {name}"));
            let Some(value) = value else { continue };
            self.state.variables.set(name, &value);
            if !arguments::is_proxy(name) {
                history.push_str(&format!("={value}"));
            }
        }
        Ok(history)
    }

    pub(super) fn env(&mut self, assignments: &Assignments) -> Result<String> {
        let pairs = self.expand_pairs("ENV", assignments)?;
        for (name, value) in &pairs {
            self.linter.check_secret_name("ENV", name, self.lines);
            self.state.variables.set(name, value);
            self.state.config.environment.set(name, value);
        }
        Ok(format_pairs("ENV", &pairs))
    }

    pub(super) fn label(&mut self, assignments: &Assignments) -> Result<String> {
        let pairs = self.expand_pairs("LABEL", assignments)?;
        let history = format_pairs("LABEL", &pairs);
        self.state.config.labels.extend(pairs);
        Ok(history)
    }

    /// Expands all pairs before any takes effect: in `ENV a=1 b=$a`, `b` gets the previous value of `a`.
    fn expand_pairs(&mut self, keyword: &str, assignments: &Assignments) -> Result<Vec<(String, String)>> {
        let expand_pair = |(key, value): &(String, String)| match self.expand(key)? {
            name if name.is_empty() => Err(Error::invalid(format!("{keyword} names can not be blank, but {key} is"))),
            name => Ok((name, self.expand(value)?)),
        };
        assignments.pairs.iter().map(expand_pair).collect()
    }

    pub(super) fn workdir(&mut self, word: &str) -> Result<Effect> {
        let written = self.expand(word)?;
        if !self.state.has_workdir && !written.starts_with('/') {
            let message = format!("{written:?} is relative to a directory that the base image may change");
            self.linter.report(Rule::WorkdirRelativePath, self.lines, message);
        }

        let path = self.absolute(&written);
        self.state.has_workdir = true;
        self.state.config.working_directory.clone_from(&path);
        let created_by = format!("WORKDIR {path}");
        if path == "/" {
            return Ok(Effect::metadata(created_by));
        }
        Ok(Effect { created_by, action: Action::MakeDirectory { path, owner: self.state.config.user.clone() } })
    }

    pub(super) fn cmd(&mut self, command: &CommandLine) -> String {
        self.state.config.cmd = self.main_process("CMD", command);
        // This field only has a meaning on Windows, but BuildKit sets it everywhere.
        self.state.config.args_escaped = true;
        format!("CMD {}", go::quote_list(&self.state.config.cmd))
    }

    pub(super) fn entrypoint(&mut self, command: &CommandLine) -> String {
        self.state.config.entrypoint = self.main_process("ENTRYPOINT", command);
        // An inherited command consists of arguments for the previous entrypoint.
        if !self.singletons.contains_key("CMD") {
            self.state.config.cmd.clear();
        }
        format!("ENTRYPOINT {}", go::quote_list(&self.state.config.entrypoint))
    }

    /// Returns the arguments of `CMD` or `ENTRYPOINT`.
    fn main_process(&mut self, keyword: &'static str, command: &CommandLine) -> Vec<String> {
        self.record_singleton(keyword);
        match command {
            CommandLine::Exec(argv) => argv.clone(),
            CommandLine::Shell(text) => {
                if self.state.config.shell.is_empty() {
                    let message = format!("write {keyword} as a JSON array, so that the program receives signals");
                    self.linter.report(Rule::JSONArgsRecommended, self.lines, message);
                }
                self.state.config.with_shell(text)
            }
        }
    }

    pub(super) fn healthcheck(&mut self, check: &Healthcheck) -> String {
        self.record_singleton("HEALTHCHECK");
        self.state.config.healthcheck = check.to_json();
        format!("HEALTHCHECK {check}")
    }

    /// Records an instruction of which only the last one in a stage counts.
    fn record_singleton(&mut self, keyword: &'static str) {
        if let Some(previous) = self.singletons.insert(keyword, self.lines) {
            let message = format!("this {keyword} has no effect, because a later one in the stage replaces it");
            self.linter.report(Rule::MultipleInstructionsDisallowed, previous, message);
        }
    }

    pub(super) fn expose(&mut self, words: &[String]) -> Result<String> {
        let mut words = words.to_vec();
        words.sort();

        let mut ports = Vec::new();
        for word in &words {
            // Unlike in other instructions, one variable can hold several arguments.
            for text in self.expand(word)?.split_whitespace() {
                let range = PortRange::parse(text)?;
                if range.has_host_part {
                    let message = format!("the host address and port in {text:?} have no effect");
                    self.linter.report(Rule::ExposeInvalidFormat, self.lines, message);
                }
                if range.protocol.contains(char::is_uppercase) {
                    self.linter.report(Rule::ExposeProtoCasing, self.lines, format!("write {text:?} in lower case"));
                }
                let keys = range.keys();
                self.build.budget.spend_on(&keys)?;
                ports.extend(keys);
            }
        }

        let history = format!("EXPOSE [{}]", ports.join(" "));
        self.state.config.exposed_ports.extend(ports);
        Ok(history)
    }

    pub(super) fn volume(&mut self, words: &[String]) -> Result<String> {
        let volumes = words.iter().map(|word| self.expand(word)).collect::<Result<Vec<_>>>()?;
        if volumes.iter().any(String::is_empty) {
            return Err(Error::invalid("VOLUME specified can not be an empty string"));
        }
        let history = format!("VOLUME [{}]", volumes.join(" "));
        self.state.config.volumes.extend(volumes);
        Ok(history)
    }

    pub(super) fn user(&mut self, word: &str) -> Result<String> {
        self.state.config.user = self.expand(word)?;
        Ok(format!("USER {}", self.state.config.user))
    }

    pub(super) fn stop_signal(&mut self, word: &str) -> Result<String> {
        let signal = self.expand(word)?;
        if !signals::is_valid(&signal) {
            return Err(Error::invalid(format!("invalid signal: {signal}")));
        }
        self.state.config.stop_signal = signal;
        Ok(format!("STOPSIGNAL {}", self.state.config.stop_signal))
    }

    pub(super) fn shell(&mut self, shell: &[String]) -> String {
        self.state.config.shell = shell.to_vec();
        format!("SHELL [{}]", shell.join(" "))
    }

    pub(super) fn maintainer(&mut self, name: &str) -> String {
        name.clone_into(&mut self.state.config.author);
        format!("MAINTAINER {name}")
    }

    pub(super) fn onbuild(&mut self, trigger: &str) -> String {
        self.state.config.triggers.push(trigger.to_owned());
        format!("ONBUILD {trigger}")
    }
}

fn format_pairs(keyword: &str, pairs: &[(String, String)]) -> String {
    pairs.iter().fold(keyword.to_owned(), |text, (key, value)| text + " " + key + "=" + value)
}
