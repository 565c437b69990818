//! Decodes user input: UTF-8, or an encoding with a byte-order mark, as Windows writes.

use std::path::Path;

/// Reads a text file.
///
/// # Errors
///
/// Returns a message that names the file if it is unreadable or not text.
pub(crate) fn read(path: &Path) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|e| e.to_string());
    bytes.and_then(decode).map_err(|cause| format!("cannot read {}: {cause}", path.display()))
}

/// Decodes bytes and strips the byte-order mark.
///
/// # Errors
///
/// Returns the invalid line and a hint.
pub(crate) fn decode(bytes: Vec<u8>) -> Result<String, String> {
    let utf16 = |order: fn([u8; 2]) -> u16| {
        let (units, rest) = bytes[2..].as_chunks::<2>();
        let text = String::from_utf16(&units.iter().map(|unit| order(*unit)).collect::<Vec<_>>());
        text.ok()
            .filter(|_| rest.is_empty())
            .ok_or_else(|| "it begins as UTF-16 and is damaged: save it as UTF-8".to_owned())
    };
    match bytes.as_slice() {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        _ => match String::from_utf8(bytes) {
            Ok(text) => Ok(text.strip_prefix('\u{feff}').map(str::to_owned).unwrap_or(text)),
            Err(error) => {
                let good = &error.as_bytes()[..error.utf8_error().valid_up_to()];
                let line = good.iter().filter(|byte| **byte == b'\n').count() + 1;
                Err(format!("line {line} is not UTF-8: save it as UTF-8"))
            }
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_selects_encoding() {
        let text = "kind: Pod # ä𝄞\r\n";
        let units = || ['\u{feff}'].into_iter().chain(text.chars()).collect::<String>();
        let little: Vec<u8> = units().encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = units().encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes().to_vec(), units().into_bytes(), little, big] {
            assert_eq!(decode(bytes).as_deref(), Ok(text));
        }
    }

    #[test]
    fn invalid_utf8_error_names_line() {
        assert_eq!(
            decode(b"a: 1\nb: \xe4\n".to_vec()),
            Err("line 2 is not UTF-8: save it as UTF-8".to_owned())
        );
        assert!(decode(vec![0xff, 0xfe, b'a']).is_err(), "half a character");
    }
}
