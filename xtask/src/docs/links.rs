//! Relative links in Markdown pages. Pages and targets are paths from the root of the repository.

use std::path::{Component, Path, PathBuf};

/// Returns the text and the target of each link that begins a list item or a table row.
pub(super) fn listed(text: &str, page: &Path) -> Vec<(String, PathBuf)> {
    let parse = |line: &str| {
        let (title, rest) = line.strip_prefix("- [").or_else(|| line.strip_prefix("| ["))?.split_once("](")?;
        Some((title.to_owned(), resolve(page, rest.split_once(')')?.0)))
    };
    text.lines().filter_map(parse).collect()
}

/// Replaces the target of each relative link outside of code. A link without a new target becomes plain text.
pub(super) fn rewrite(text: &str, page: &Path, new_target: impl Fn(&Path) -> Option<String>) -> String {
    let new_url = |url: &str| {
        let (path, anchor) = url.split_at(url.find('#').unwrap_or(url.len()));
        if path.is_empty() || path.contains(':') {
            return Some(url.to_owned());
        }
        new_target(&resolve(page, path)).map(|target| target + anchor)
    };

    let (mut result, mut is_fenced) = (String::new(), false);
    for line in text.split_inclusive('\n') {
        is_fenced ^= line.trim_start().starts_with("```");
        result += &if is_fenced { line.to_owned() } else { rewrite_line(line, &new_url) };
    }
    result
}

fn rewrite_line(line: &str, new_url: &impl Fn(&str) -> Option<String>) -> String {
    let (mut result, mut rest) = (String::new(), line);
    while let Some((before, after)) = rest.split_once("](") {
        result += before;
        let is_code = result.matches('`').count() % 2 == 1;
        let (false, Some(start), Some((url, after))) = (is_code, result.rfind('['), after.split_once(')')) else {
            result += "](";
            rest = after;
            continue;
        };

        match new_url(url) {
            Some(url) => result.extend(["](", &url, ")"]),
            None => result.replace_range(start..=start, ""),
        }
        rest = after;
    }
    result + rest
}

/// Returns the URL with which a page links to a target.
pub(super) fn relative(page: &Path, target: &Path) -> String {
    format!("{}{}", "../".repeat(page.components().skip(1).count()), target.display())
}

/// Returns the target of a relative URL on a page.
fn resolve(page: &Path, url: &str) -> PathBuf {
    let mut target = page.parent().map(Path::to_owned).unwrap_or_default();
    for component in Path::new(url).components() {
        match component {
            Component::ParentDir => _ = target.pop(),
            Component::CurDir => {}
            name => target.push(name),
        }
    }
    target
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "manual/start/install.md";

    #[test]
    fn links_get_their_new_targets_or_become_text() {
        let new_target = |target: &Path| target.starts_with("manual").then(|| relative(Path::new("a/b.md"), target));
        let rewritten = |text: &str| rewrite(text, Path::new(PAGE), new_target);

        assert_eq!(rewritten("[`a`](../x.md#y), [b](../../main.rs)."), "[`a`](../manual/x.md#y), b.");
        for unchanged in ["[a](#b) [c](https://d/e)", "`a[0](b)`", "```\n[a](b)\n```\n"] {
            assert_eq!(rewritten(unchanged), unchanged);
        }
    }

    #[test]
    fn only_the_first_link_of_an_item_or_row_is_listed() {
        let text = "See [a](a.md).\n\n- [B](b.md): [c](c.md)\n\n| [D](../d.md) | [e](e.md) |\n";
        let expected = [("B".to_owned(), "manual/start/b.md".into()), ("D".to_owned(), "manual/d.md".into())];
        assert_eq!(listed(text, Path::new(PAGE)), expected);
    }
}
