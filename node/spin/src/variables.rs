//! The variables of an application, and templates over them.

use std::collections::BTreeMap;
use std::fmt;

use crate::{Error, Result};

/// Prefix of the environment variables that set an application's variables, without the underscore that follows it.
pub const VARIABLE_PREFIX: &str = "SPIN_VARIABLE";

/// Maximum size of an expanded template in bytes.
const MAX_EXPANDED: usize = 1 << 20;

/// The values of an application's variables. Its `Debug` output has only their names.
#[derive(Clone, Default)]
pub struct Variables(BTreeMap<String, String>);

impl fmt::Debug for Variables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Variables {
    /// Gives each variable the value that `provide` returns for its name in upper case, or else its default.
    ///
    /// # Errors
    /// A variable has neither.
    pub fn resolve(
        defaults: &BTreeMap<String, Option<String>>,
        provide: impl Fn(&str) -> Option<String>,
    ) -> Result<Self> {
        let values = defaults.iter().map(|(name, default)| {
            let value = provide(&name.to_ascii_uppercase()).or_else(|| default.clone());
            Ok((name.clone(), value.ok_or_else(|| Error::MissingVariable(name.clone()))?))
        });
        values.collect::<Result<_>>().map(Self)
    }

    /// Replaces each `{{ name }}` by the variable's value. Values are not templates themselves.
    ///
    /// # Errors
    /// The template is invalid, or names a variable that does not exist.
    pub fn expand(&self, template: &str) -> Result<String> {
        let mut expanded = String::new();
        let mut rest = template;
        while let Some((literal, after)) = rest.split_once("{{") {
            let unclosed = || Error::Invalid("a template has `{{` without `}}`".to_owned());
            let (name, after) = after.split_once("}}").ok_or_else(unclosed)?;
            let name = name.trim();
            let unknown = || Error::Invalid(format!("a template uses the variable {name:?}, which is not declared"));

            expanded.push_str(literal);
            expanded.push_str(self.0.get(name).ok_or_else(unknown)?);
            if expanded.len() > MAX_EXPANDED {
                return Err(Error::Invalid(format!(
                    "a template with {name:?} expands to more than {MAX_EXPANDED} bytes"
                )));
            }
            rest = after;
        }
        Ok(expanded + rest)
    }
}

/// Parses the `NAME=VALUE` lines of a `.env` file. Values can be quoted, and are not expanded.
#[must_use]
pub fn parse_dotenv(text: &str) -> Vec<(String, String)> {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    let pairs = lines.filter_map(|line| line.strip_prefix("export ").unwrap_or(line).split_once('='));
    pairs.map(|(name, value)| (name.trim().to_owned(), unquote(value.trim()).to_owned())).collect()
}

fn unquote(value: &str) -> &str {
    let quoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.rsplit_once(quote));
    quoted.or_else(|| value.split_once(" #")).map_or(value, |(content, _)| content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn provided_values_replace_defaults_and_fill_templates() {
        let defaults = [("a".to_owned(), Some("1".to_owned())), ("b_c".to_owned(), None)].into();
        let missing = Variables::resolve(&defaults, |_| None).unwrap_err().to_string();
        assert!(missing.contains("SPIN_VARIABLE_B_C"), "{missing}");

        let variables = Variables::resolve(&defaults, |name| (name == "B_C").then(|| "{{ a }}".to_owned())).unwrap();
        assert_eq!(variables.expand("x{{a}}-{{ b_c }}}").unwrap(), "x1-{{ a }}}");
        assert!(variables.expand("{{ a").is_err() && variables.expand("{{ d }}").is_err());
    }

    #[test]
    fn dotenv_files_have_comments_and_quotes() {
        let parsed = parse_dotenv("# A=0\nA=1 # one\n\nexport B = \"two # 2\"\nC='='");
        let parsed: Vec<_> = parsed.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(parsed, [("A", "1"), ("B", "two # 2"), ("C", "=")]);
    }
}
