//! Requests with their answers, in a text file: `METHOD PATH CONTENT-TYPE BODY`, and in the next line the answer.

use std::fmt;
use std::path::PathBuf;

use super::generate::{Body, Request};
use super::player::Player;

/// Start of a body that changes the current object.
const EDITED: &str = "edited ";

/// Requests with their answers.
#[derive(Debug, Default)]
pub struct Recording(Vec<(Request, String)>);

fn path() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/random/recorded.txt")
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} ", self.method, self.path, self.content_type)?;
        match &self.body {
            Body::Nothing => Ok(()),
            Body::Text(text) => f.write_str(text),
            Body::Edited(change) => write!(f, "{EDITED}{change}"),
        }
    }
}

impl Request {
    fn parse(line: &str) -> Option<Self> {
        let mut parts = line.splitn(4, ' ').map(str::to_owned);
        let (method, path, content_type, body) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        let body = match body.strip_prefix(EDITED) {
            Some(change) => Body::Edited(serde_json::from_str(change).ok()?),
            None if body.is_empty() => Body::Nothing,
            None => Body::Text(body),
        };
        Some(Self { method, path, content_type, body })
    }
}

impl Recording {
    /// Plays requests on a server, and records its answers.
    pub async fn record(requests: Vec<Request>, player: &mut Player) -> Self {
        let answers = player.play(&requests).await;
        Self(requests.into_iter().zip(answers).collect())
    }

    pub fn read() -> Self {
        let text = std::fs::read_to_string(path()).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        let pair = |pair: &[&str; 2]| (Request::parse(pair[0]).unwrap(), pair[1].to_owned());
        Self(lines.as_chunks().0.iter().map(pair).collect())
    }

    pub fn write(&self) {
        let lines: Vec<String> = self.0.iter().map(|(request, answer)| format!("{request}\n{answer}\n")).collect();
        std::fs::write(path(), lines.concat()).unwrap();
    }

    /// Plays the requests on another server, and describes the answers that differ.
    pub async fn differences(self, player: &mut Player) -> Vec<String> {
        let (requests, recorded): (Vec<_>, Vec<_>) = self.0.into_iter().unzip();
        let answers = player.play(&requests).await;
        let compare = |((request, recorded), answer)| {
            (answer != recorded).then(|| format!("{request}\n    recorded {recorded}\n    ours     {answer}"))
        };
        std::iter::zip(std::iter::zip(requests, recorded), answers).filter_map(compare).collect()
    }
}
