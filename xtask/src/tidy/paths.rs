//! Finds the paths that a file mentions.

use super::source::Token;

/// All paths: those of `use` written out in full, and those in code as they are.
pub(super) fn paths(tokens: &[Token]) -> Vec<(Vec<String>, usize)> {
    let mut paths = Vec::new();
    let mut index = 0;
    while index < tokens.len() {
        index = if tokens[index].text == "use" {
            use_tree(tokens, index + 1, &[], &mut paths)
        } else {
            code_path(tokens, index, &mut paths)
        };
    }
    paths
}

fn is_separator(tokens: &[Token], index: usize) -> bool {
    tokens.get(index..index + 2).is_some_and(|pair| pair.iter().all(|token| token.text == ":"))
}

fn is_word(token: &Token) -> bool {
    token.text.starts_with(|first: char| first.is_alphabetic() || first == '_')
}

/// Reads the path that begins at a token, and returns where it ends.
fn code_path(tokens: &[Token], start: usize, paths: &mut Vec<(Vec<String>, usize)>) -> usize {
    let mut index = start;
    let mut path = Vec::new();
    while let Some(token) = tokens.get(index).filter(|token| is_word(token)) {
        path.push(token.text.clone());
        index += 1;
        if !is_separator(tokens, index) {
            break;
        }
        index += 2;
    }
    if path.len() > 1 {
        paths.push((path, tokens[start].line));
    }
    index.max(start + 1)
}

/// Reads one tree of a `use` (`a::{b, c::d}`), and returns where it ends.
fn use_tree(
    tokens: &[Token],
    start: usize,
    prefix: &[String],
    paths: &mut Vec<(Vec<String>, usize)>,
) -> usize {
    let mut path = prefix.to_vec();
    let mut index = start;
    while let Some(token) = tokens.get(index) {
        match token.text.as_str() {
            ":" => index += 1,
            "{" => {
                let end = token.close;
                index += 1;
                while index < end {
                    index = use_tree(tokens, index, &path, paths);
                    index += usize::from(index < end && tokens[index].text == ",");
                }
                return end + 1;
            }
            "as" => index += 2,
            _ if is_word(token) => {
                path.push(token.text.clone());
                index += 1;
            }
            // The end of the tree, or `*`.
            _ => break,
        }
    }
    if let Some(token) = tokens.get(start) {
        paths.push((path, token.line));
    }
    // Skip an unexpected token, which would otherwise cause an infinite loop.
    let stopped_at = tokens.get(index).map(|token| token.text.as_str());
    if matches!(stopped_at, Some("*")) || (index == start && stopped_at != Some(",")) {
        index + 1
    } else {
        index
    }
}
