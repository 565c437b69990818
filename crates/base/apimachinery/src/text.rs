//! Decodes the text files of users: UTF-8, or UTF-16 with a byte order mark, as Windows writes it.

/// The input is not valid in its encoding.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not {encoding}: save it as UTF-8")]
pub struct Malformed {
    line: usize,
    encoding: &'static str,
}

/// Decodes bytes, and removes the byte order mark.
///
/// # Errors
///
/// Fails if any byte sequence is invalid.
pub fn decode(bytes: &[u8]) -> Result<String, Malformed> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed {
        let valid = text.chars().take_while(|character| *character != char::REPLACEMENT_CHARACTER);
        let line = valid.filter(|character| *character == '\n').count() + 1;
        return Err(Malformed { line, encoding: encoding.name() });
    }
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_selects_encoding() {
        let text = "kind: Pod # ä𝄞\u{fffd}\r\n";
        let marked = ["\u{feff}", text].concat();
        let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(decode(bytes).as_deref(), Ok(text));
        }
    }

    #[test]
    fn error_names_line_and_encoding() {
        let error = |bytes| decode(bytes).unwrap_err().to_string();
        assert_eq!(error(b"a: 1\nb: \xe4\n"), "line 2 is not UTF-8: save it as UTF-8");
        assert_eq!(error(b"\xff\xfea"), "line 1 is not UTF-16LE: save it as UTF-8");
    }
}
