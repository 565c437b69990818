//! Encodes file names, which are arbitrary bytes, as text using Go's string escapes.

use std::ffi::{OsStr, OsString};
use std::fmt::Write;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

/// The characters that have a single-character escape.
const ESCAPES: [(char, char); 9] = [
    ('\\', '\\'),
    ('"', '"'),
    ('\x07', 'a'),
    ('\x08', 'b'),
    ('\x0c', 'f'),
    ('\n', 'n'),
    ('\r', 'r'),
    ('\t', 't'),
    ('\x0b', 'v'),
];

/// Escapes a file name.
pub(crate) fn quote(name: &OsStr) -> String {
    let mut text = String::with_capacity(name.len());
    for chunk in name.as_bytes().utf8_chunks() {
        for char in chunk.valid().chars() {
            match ESCAPES.iter().find(|(escaped, _)| *escaped == char) {
                Some((_, letter)) => text.extend(['\\', *letter]),
                None => text.push(char),
            }
        }
        for byte in chunk.invalid() {
            // Writing to a string cannot fail.
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

/// Unescapes a file name. Returns `None` if an escape is invalid or the result is not a valid directory entry name.
pub(crate) fn unquote(text: &str) -> Option<OsString> {
    let mut name = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((plain, escaped)) = rest.split_once('\\') {
        name.extend(plain.as_bytes());
        let kind = escaped.chars().next()?;
        rest = &escaped[kind.len_utf8()..];
        let digits = match kind {
            'x' => 2,
            'u' => 4,
            'U' => 8,
            '0'..='7' => {
                let octal = escaped.get(..3)?;
                name.push(u8::from_str_radix(octal, 8).ok()?);
                rest = &escaped[3..];
                continue;
            }
            '\'' | '`' => {
                name.push(u8::try_from(kind).ok()?);
                continue;
            }
            _ => {
                let (char, _) = ESCAPES.iter().find(|(_, letter)| *letter == kind)?;
                name.push(u8::try_from(*char).ok()?);
                continue;
            }
        };
        let code = u32::from_str_radix(rest.get(..digits)?, 16).ok()?;
        rest = &rest[digits..];
        match kind {
            'x' => name.push(u8::try_from(code).ok()?),
            _ => name.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    name.extend(rest.as_bytes());
    let is_usable =
        !matches!(&*name, b"" | b"." | b"..") && !name.iter().any(|byte| matches!(byte, b'/' | 0));
    is_usable.then(|| OsString::from_vec(name))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_are_escaped_as_go_does() {
        let name = |bytes: &[u8]| OsString::from_vec(bytes.to_vec());
        for (bytes, text) in [
            (&b"a b'`"[..], "a b'`"),
            (&b"\\\"\x07\x08\x0c\n\r\t\x0b"[..], r#"\\\"\a\b\f\n\r\t\v"#),
            (&b"\xff\xc3\x9f\xc2"[..], "\\xffß\\xc2"),
        ] {
            assert_eq!(quote(&name(bytes)), text);
            assert_eq!(unquote(text), Some(name(bytes)));
        }
        // Go escapes more characters, and accepts more escapes than it produces.
        assert_eq!(unquote(r"\x41\u00df\U0001f4af\'\101"), Some(name("Aß💯'A".as_bytes())));
        for text in [
            "", ".", "..", "a/b", "\\", "\\x4", "\\xzz", "\\q", "\\ud800", "\\x00", "\\x2f", "\\x4ß",
            "\\777", "\\1ß",
        ] {
            assert_eq!(unquote(text), None, "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_a_name_or_none(text in "\\PC{0,12}|(\\\\[xuU0-7a-f\"]{1,3}){1,4}") {
            if let Some(name) = unquote(&text) {
                prop_assert_eq!(unquote(&quote(&name)), Some(name));
            }
        }
    }
}
