//! The regular expressions in paths that mean the same to nginx and to Traefik.

use regex_syntax::ast::parse::ParserBuilder;
use regex_syntax::ast::{
    AssertionKind, Ast, ClassSet, ClassSetItem, Flag, Flags, FlagsItemKind, GroupKind, Literal, LiteralKind,
    RepetitionKind, RepetitionRange, Span,
};

const MAX_LENGTH: usize = 500;
const MAX_DEPTH: u32 = 30;
/// The most that nested counts can multiply to. Go compiles each repetition, and rejects more than 1,000.
const MAX_COUNT: u32 = 100;
/// The characters that Traefik leaves percent-encoded when it routes a request, whereas nginx decodes them.
const RESERVED: &str = ":/?#[]@!$&'()*+,;=%";

/// Returns whether Traefik accepts the expression.
pub fn is_supported(pattern: &str) -> bool {
    let mut parser = ParserBuilder::new().nest_limit(MAX_DEPTH).build();
    pattern.len() <= MAX_LENGTH
        && pattern.bytes().all(|byte| byte.is_ascii_graphic())
        && parser.parse(pattern).is_ok_and(|ast| is_portable(&ast, MAX_COUNT))
}

/// Returns a directory that contains every path that the expression matches, whatever its syntax.
pub fn directory(pattern: &str) -> &str {
    let end =
        pattern.find(|c: char| !c.is_ascii_alphanumeric() && !"/_-".contains(c)).unwrap_or(pattern.len());
    // A repetition may make the last character optional.
    let end = if pattern[end..].starts_with(['?', '*', '{']) { end.saturating_sub(1) } else { end };
    match pattern[..end].rfind('/') {
        Some(slash) if pattern.starts_with('/') && !pattern.contains('|') => &pattern[..=slash],
        _ => "/",
    }
}

/// Returns an expression for a literal path that also matches if its reserved characters are encoded.
pub fn literal_in_any_encoding(path: &str) -> String {
    let expression = |character: char| {
        in_any_encoding(character).unwrap_or_else(|| regex_syntax::escape(character.encode_utf8(&mut [0; 4])))
    };
    path.chars().map(expression).collect()
}

/// Like [`literal_in_any_encoding`], for a [supported](is_supported) expression. Its classes then also match any
/// encoded character, so the result may match more than the decoded path would.
pub fn pattern_in_any_encoding(pattern: &str) -> String {
    let mut replacements = Vec::new();
    if let Ok(ast) = ParserBuilder::new().nest_limit(MAX_DEPTH).build().parse(pattern) {
        find_replacements(&ast, pattern, &mut replacements);
    }
    let mut result = pattern.to_owned();
    for (span, text) in replacements.into_iter().rev() {
        result.replace_range(span.start.offset..span.end.offset, &text);
    }
    result
}

/// Returns one group for both forms of a reserved character. nginx also merges the slashes that result from decoding.
fn in_any_encoding(character: char) -> Option<String> {
    match character {
        '/' => Some("(?:(?:/|%2F)+)".to_owned()),
        _ if RESERVED.contains(character) => Some(format!(r"(?:\x{0:02X}|%{0:02X})", u32::from(character))),
        _ => None,
    }
}

fn find_replacements(ast: &Ast, pattern: &str, found: &mut Vec<(Span, String)>) {
    match ast {
        Ast::Literal(literal) => found.extend(in_any_encoding(literal.c).map(|text| (literal.span, text))),
        Ast::Dot(_) | Ast::ClassPerl(_) | Ast::ClassBracketed(_) => {
            let span = *ast.span();
            found.push((span, format!("(?:{}|%..)", &pattern[span.start.offset..span.end.offset])));
        }
        Ast::Repetition(repetition) => find_replacements(&repetition.ast, pattern, found),
        Ast::Group(group) => find_replacements(&group.ast, pattern, found),
        Ast::Alternation(all) => all.asts.iter().for_each(|ast| find_replacements(ast, pattern, found)),
        Ast::Concat(all) => all.asts.iter().for_each(|ast| find_replacements(ast, pattern, found)),
        Ast::Empty(_) | Ast::Flags(_) | Ast::Assertion(_) | Ast::ClassUnicode(_) => {}
    }
}

fn is_portable(ast: &Ast, max_count: u32) -> bool {
    match ast {
        Ast::Empty(_) | Ast::Dot(_) | Ast::ClassPerl(_) => true,
        Ast::Literal(literal) => is_plain(literal),
        Ast::Flags(set) => are_portable(&set.flags),
        Ast::Assertion(assertion) => {
            matches!(assertion.kind, AssertionKind::StartLine | AssertionKind::EndLine)
        }
        Ast::ClassBracketed(class) => matches!(&class.kind, ClassSet::Item(item) if is_portable_item(item)),
        Ast::ClassUnicode(_) => false,
        Ast::Repetition(repetition) => {
            let count = match repetition.op.kind {
                RepetitionKind::Range(
                    RepetitionRange::Exactly(count)
                    | RepetitionRange::AtLeast(count)
                    | RepetitionRange::Bounded(_, count),
                ) => count.max(1),
                _ => 1,
            };
            count <= max_count
                && !matches!(*repetition.ast, Ast::Repetition(_))
                && is_portable(&repetition.ast, max_count / count)
        }
        Ast::Group(group) => {
            let is_known = match &group.kind {
                GroupKind::CaptureIndex(_) => true,
                GroupKind::NonCapturing(flags) => are_portable(flags),
                GroupKind::CaptureName { .. } => false,
            };
            is_known && is_portable(&group.ast, max_count)
        }
        Ast::Alternation(all) => all.asts.iter().all(|ast| is_portable(ast, max_count)),
        Ast::Concat(all) => all.asts.iter().all(|ast| is_portable(ast, max_count)),
    }
}

fn is_portable_item(item: &ClassSetItem) -> bool {
    match item {
        ClassSetItem::Literal(literal) => is_plain(literal),
        ClassSetItem::Range(range) => is_plain(&range.start) && is_plain(&range.end),
        ClassSetItem::Perl(_) | ClassSetItem::Ascii(_) => true,
        ClassSetItem::Union(union) => union.items.iter().all(is_portable_item),
        ClassSetItem::Empty(_) | ClassSetItem::Unicode(_) | ClassSetItem::Bracketed(_) => false,
    }
}

fn is_plain(literal: &Literal) -> bool {
    matches!(literal.kind, LiteralKind::Verbatim | LiteralKind::Meta | LiteralKind::Superfluous)
}

fn are_portable(flags: &Flags) -> bool {
    flags.items.iter().all(|item| item.kind == FlagsItemKind::Flag(Flag::CaseInsensitive))
}
