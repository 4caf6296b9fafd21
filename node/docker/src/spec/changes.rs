//! The Dockerfile instructions that `docker commit --change` and `docker import --change` apply to a configuration.

use super::ports::Port;
use crate::error::{Error, Result};
use crate::model::{Config, Empty};

/// Applies instructions, one on each line.
///
/// # Errors
/// An instruction is invalid, or does not change the configuration alone.
pub fn apply(config: &mut Config, instructions: &str) -> Result<()> {
    let mut lines = instructions.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.try_for_each(|line| apply_line(config, line))
}

fn apply_line(config: &mut Config, line: &str) -> Result<()> {
    let invalid = |expected| Error::invalid("change", line, expected);
    let (instruction, rest) =
        line.split_once(char::is_whitespace).ok_or_else(|| invalid("an instruction with arguments"))?;
    let rest = rest.trim();
    let list = || serde_json::from_str::<Vec<String>>(rest).ok();
    let command = || list().unwrap_or_else(|| ["/bin/sh", "-c", rest].map(str::to_owned).to_vec());
    let env = config.env.clone();
    let words =
        || words(rest, &env).ok_or_else(|| invalid("closed quotes, and only variables of the form $NAME or ${NAME}"));
    let pairs = || pairs(&words()?).ok_or_else(|| invalid("NAME=value"));

    match instruction.to_ascii_uppercase().as_str() {
        "CMD" => config.cmd = Some(command()),
        "ENTRYPOINT" => config.entrypoint = Some(command()),
        "USER" => config.user = words()?.join(" "),
        "STOPSIGNAL" => config.stop_signal = super::signal(rest).map(|_| rest.to_owned())?,
        "ONBUILD" => config.on_build.push(rest.to_owned()),
        "LABEL" => config.labels.extend(pairs()?),
        "VOLUME" => config.volumes.extend(list().map_or_else(words, Ok)?.into_iter().map(|path| (path, Empty {}))),
        "WORKDIR" => {
            let path = std::path::Path::new("/").join(&config.working_dir).join(words()?.join(" "));
            config.working_dir = path.to_string_lossy().into_owned();
        }
        "EXPOSE" => {
            for port in words()? {
                config.exposed_ports.insert(Port::parse(&port)?.to_string(), Empty {});
            }
        }
        "ENV" => {
            for (name, value) in pairs()? {
                config.env.retain(|variable| variable.split('=').next() != Some(&name));
                config.env.push(format!("{name}={value}"));
            }
        }
        other => return Err(Error::unsupported(format!("the instruction {other} in --change"))),
    }
    Ok(())
}

/// Reads `A=1 B=2`, or the older `A the rest of the line`.
fn pairs(words: &[String]) -> Option<Vec<(String, String)>> {
    let (first, rest) = words.split_first()?;
    if !first.contains('=') {
        return (!rest.is_empty() && !first.is_empty()).then(|| vec![(first.clone(), rest.join(" "))]);
    }
    let pair = |word: &String| {
        word.split_once('=')
            .filter(|(name, _)| !name.is_empty())
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
    };
    words.iter().map(pair).collect()
}

/// Splits a text into words as a shell does, with quotes, backslashes and variables.
fn words(text: &str, env: &[String]) -> Option<Vec<String>> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match (letter, quote) {
            (letter, None) if letter.is_whitespace() => words.extend(word.take()),
            ('"' | '\'', None) => (quote, word) = (Some(letter), Some(word.unwrap_or_default())),
            (letter, Some(open)) if letter == open => quote = None,
            ('\\', None | Some('"')) => word.get_or_insert_default().push(letters.next()?),
            ('$', None | Some('"')) => {
                let (value, rest) = expand(letters.as_str(), env)?;
                word.get_or_insert_default().push_str(value);
                letters = rest.chars();
            }
            (letter, _) => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}

/// Reads the name after a `$`. Returns the variable's value, and the rest of the text.
fn expand<'a>(text: &'a str, env: &'a [String]) -> Option<(&'a str, &'a str)> {
    let is_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let (name, rest) = match text.strip_prefix('{') {
        Some(inner) => inner.split_once('}').filter(|(name, _)| name.chars().all(is_name))?,
        None => text.split_at(text.find(|letter| !is_name(letter)).unwrap_or(text.len())),
    };
    let value = env.iter().rev().find_map(|variable| variable.strip_prefix(name)?.strip_prefix('='));
    Some((if name.is_empty() { "$" } else { value.unwrap_or_default() }, rest))
}
