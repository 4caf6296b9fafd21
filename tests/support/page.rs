//! The dashboard in a real browser.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use serde_json::{Value, json};

use super::wait::LIMIT;
use super::{BIREME, repository, tool, wait};

/// The command `bireme dashboard`, which ends when this is dropped.
pub(crate) struct DashboardCommand {
    pub(crate) process: Child,
    /// The link that it has printed.
    pub(crate) link: String,
}

impl DashboardCommand {
    pub(crate) fn run(kubeconfig: &Path) -> Self {
        let mut command = Command::new(BIREME);
        command.args(["dashboard", "--no-open", "--kubeconfig"]).arg(kubeconfig).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let mut link = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut link).unwrap();
        Self { process, link: link.trim().to_owned() }
    }

    /// The link without its key.
    pub(crate) fn address(&self) -> &str {
        self.link.split_once('#').unwrap().0
    }
}

impl Drop for DashboardCommand {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// A tab of a browser.
pub(crate) struct Page {
    browser: Child,
    /// Closed first, so that the script ends its browser.
    commands: Option<ChildStdin>,
    results: BufReader<ChildStdout>,
}

impl Page {
    pub(crate) fn open(link: &str) -> Self {
        let mut command = Command::new("python3");
        let packages = tool("python-client/websocket/__init__.py");
        command.arg(repository("tests/support/browser.py")).env("PYTHONPATH", packages.ancestors().nth(2).unwrap());
        let mut browser = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (commands, results) = (browser.stdin.take().unwrap(), BufReader::new(browser.stdout.take().unwrap()));
        let mut page = Self { browser, commands: Some(commands), results };
        page.call(&json!(["open", link]));
        page
    }

    pub(crate) fn call(&mut self, command: &Value) -> Value {
        writeln!(self.commands.as_ref().unwrap(), "{command}").unwrap();
        let mut line = String::new();
        self.results.read_line(&mut line).unwrap();
        serde_json::from_str(&line).unwrap_or_else(|error| panic!("{command}: {error}: {line:?}"))
    }

    pub(crate) fn press(&mut self, keys: &[&str]) {
        keys.iter().for_each(|key| drop(self.call(&json!(["press", key]))));
    }

    /// Runs a script, and returns its value.
    pub(crate) fn eval(&mut self, script: &str) -> Value {
        self.call(&json!(["eval", script]))
    }

    /// Changes the fragment of the URL, and waits until the page has reacted.
    pub(crate) fn go(&mut self, fragment: &str) {
        let changed = "new Promise((done) => addEventListener('hashchange', () => done(true), {once: true}))";
        let script = format!("location.hash === '{fragment}' || (location.hash = '{fragment}', {changed})");
        assert_eq!(self.eval(&script), true, "{fragment}");
    }

    /// Clicks the last visible button, link or label with a text, once it exists. The detail panel and dialogs come last.
    #[track_caller]
    pub(crate) fn click(&mut self, text: &str) {
        let all = "[...document.querySelectorAll('button:enabled, a, label, summary')]";
        let find = format!("{all}.findLast((one) => one.checkVisibility() && one.textContent === {})", json!(text));
        self.act_on(&find, "element.focus(); element.click()");
    }

    /// Replaces the value of a field, once it exists.
    #[track_caller]
    pub(crate) fn fill(&mut self, selector: &str, value: &str) {
        let events = "['input', 'change'].forEach((name) => element.dispatchEvent(new Event(name)))";
        let find = format!("document.querySelector('{selector}')");
        self.act_on(&find, &format!("element.value = {}; {events}", json!(value)));
    }

    /// Waits until an expression finds an element, and runs statements on it.
    #[track_caller]
    fn act_on(&mut self, find: &str, statements: &str) {
        let script = format!("((element) => {{ if (!element) return false; {statements}; return true; }})({find})");
        let done = wait::poll(LIMIT, || (self.eval(&script) == true).then_some(()));
        assert!(done.is_some(), "{find}: {}", self.eval("document.body.innerText"));
    }

    /// Waits until the elements contain all the strings, and returns their text.
    #[track_caller]
    pub(crate) fn shows(&mut self, selector: &str, wanted: &[&str]) -> String {
        self.wait(selector, |text| wanted.iter().all(|part| text.contains(part)))
    }

    /// Waits until the text of an element is as wanted.
    #[track_caller]
    pub(crate) fn wait(&mut self, selector: &str, is_wanted: impl Fn(&str) -> bool) -> String {
        let mut text = String::new();
        let script = format!("[...document.querySelectorAll('{selector}')].map((one) => one.innerText).join('\\n')");
        let found = wait::poll(LIMIT, || {
            text = self.eval(&script).as_str().unwrap_or_default().to_owned();
            is_wanted(&text).then_some(())
        });
        assert!(found.is_some(), "{selector}: {text}");
        text
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        drop(self.commands.take());
        self.browser.wait().unwrap();
    }
}
