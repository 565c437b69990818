//! The words of CEL (language definition, "Syntax").

use std::sync::Arc;

use super::issue::Issue;

/// A word and what it means.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    Name(Arc<str>),
    /// A whole number without its sign.
    Int(u64),
    Uint(u64),
    Double(f64),
    Text(Arc<str>),
    Bytes(Arc<[u8]>),
    /// `<=`, `(`, `?`, …
    Sign(&'static str),
    End,
}

/// The longest come first.
const SIGNS: [&str; 27] = [
    "==", "!=", "<=", ">=", "&&", "||", "<", ">", "!", "+", "-", "*", "/", "%", "(", ")", "[", "]", "{", "}",
    ".", ",", "?", ":", "=", "&", "|",
];

/// Takes a text apart; each word with the byte where it begins.
pub(super) fn tokens(text: &str) -> Result<Vec<(usize, Token)>, Issue> {
    let mut reader = Reader { text, at: 0 };
    let mut found = Vec::new();
    loop {
        reader.skip_blanks();
        let at = reader.at;
        let token = reader.next()?;
        let is_end = token == Token::End;
        found.push((at, token));
        if is_end {
            return Ok(found);
        }
    }
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Reader<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn wrong(&self, words: impl Into<String>) -> Issue {
        Issue::syntax(self.at, words)
    }

    fn skip_blanks(&mut self) {
        loop {
            let rest = self.rest().trim_start_matches([' ', '\t', '\r', '\n', '\x0C']);
            self.at = self.text.len() - rest.len();
            if !rest.starts_with("//") {
                return;
            }
            self.at += rest.find('\n').unwrap_or(rest.len());
        }
    }

    fn take(&mut self, is_in: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let end = rest.find(|c| !is_in(c)).unwrap_or(rest.len());
        self.at += end;
        &rest[..end]
    }

    fn next(&mut self) -> Result<Token, Issue> {
        let rest = self.rest();
        let Some(first) = rest.chars().next() else { return Ok(Token::End) };
        if let Some(quoted) = self.quoted()? {
            return Ok(quoted);
        }
        if first.is_ascii_alphabetic() || first == '_' {
            return Ok(Token::Name(self.take(|c| c.is_ascii_alphanumeric() || c == '_').into()));
        }
        let is_fraction = first == '.' && rest[1..].starts_with(|c: char| c.is_ascii_digit());
        if first.is_ascii_digit() || is_fraction {
            return self.number();
        }
        match SIGNS.iter().find(|sign| rest.starts_with(**sign)) {
            Some(&sign @ ("=" | "&" | "|")) => {
                Err(self
                    .wrong(format!("token recognition error at: '{sign}' (did you mean '{0}{0}'?)", sign)))
            }
            Some(sign) => {
                self.at += sign.len();
                Ok(Token::Sign(sign))
            }
            None => Err(self.wrong(format!("token recognition error at: '{first}'"))),
        }
    }

    fn number(&mut self) -> Result<Token, Issue> {
        let (start, rest) = (self.at, self.rest());
        if let Some(digits) = rest.strip_prefix("0x").or_else(|| rest.strip_prefix("0X")) {
            let end = digits.find(|c: char| !c.is_ascii_hexdigit()).unwrap_or(digits.len());
            self.at += 2 + end;
            let value = u64::from_str_radix(&digits[..end], 16);
            return self.whole(start, value.ok());
        }
        self.take(|c| c.is_ascii_digit());
        let mut is_whole = true;
        if self.rest().starts_with('.') && self.rest()[1..].starts_with(|c: char| c.is_ascii_digit()) {
            is_whole = false;
            self.at += 1;
            self.take(|c| c.is_ascii_digit());
        }
        if let Some(exponent) = self.rest().strip_prefix(['e', 'E']) {
            let digits = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
            if digits.starts_with(|c: char| c.is_ascii_digit()) {
                is_whole = false;
                self.at += 1 + exponent.len() - digits.len();
                self.take(|c| c.is_ascii_digit());
            }
        }
        let text = &self.text[start..self.at];
        if is_whole {
            return self.whole(start, text.parse().ok());
        }
        let value = text.parse().ok().filter(|value: &f64| value.is_finite());
        value.map(Token::Double).ok_or_else(|| Issue::syntax(start, "invalid double literal"))
    }

    fn whole(&mut self, start: usize, value: Option<u64>) -> Result<Token, Issue> {
        let is_unsigned = self.rest().starts_with(['u', 'U']);
        let value = value.ok_or_else(|| {
            Issue::syntax(start, format!("invalid {} literal", if is_unsigned { "uint" } else { "int" }))
        })?;
        if is_unsigned {
            self.at += 1;
            return Ok(Token::Uint(value));
        }
        Ok(Token::Int(value))
    }

    /// A text or bytes, when one begins here: `'a'`, `r"\d"`, `b'''…'''`.
    fn quoted(&mut self) -> Result<Option<Token>, Issue> {
        let (start, rest) = (self.at, self.rest());
        let body = rest.trim_start_matches(['r', 'R', 'b', 'B']);
        let prefix = &rest[..rest.len() - body.len()];
        let has = |letter: char| prefix.chars().filter(|c| c.eq_ignore_ascii_case(&letter)).count();
        if !body.starts_with(['\'', '"']) || has('r') > 1 || has('b') > 1 {
            return Ok(None);
        }
        let (is_raw, is_bytes) = (has('r') == 1, has('b') == 1);
        let long = if body.starts_with('\'') { "'''" } else { "\"\"\"" };
        let mark = if body.starts_with(long) { long } else { &long[..1] };
        self.at += prefix.len() + mark.len();
        let mut out = Vec::new();
        loop {
            let rest = self.rest();
            let Some(letter) = rest.chars().next().filter(|c| mark.len() == 3 || !matches!(c, '\n' | '\r'))
            else {
                return Err(Issue::syntax(start, "token recognition error: the text has no end"));
            };
            if rest.starts_with(mark) {
                self.at += mark.len();
                break;
            }
            self.at += letter.len_utf8();
            if letter == '\r' {
                // Line endings are normalized, even in raw strings.
                self.at += usize::from(self.rest().starts_with('\n'));
                out.push(b'\n');
            } else if letter != '\\' || is_raw {
                out.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                self.escape(is_bytes, &mut out)?;
            }
        }
        Ok(Some(match is_bytes {
            true => Token::Bytes(out.into()),
            false => {
                let text =
                    String::from_utf8(out).map_err(|_| Issue::syntax(start, "invalid string literal"))?;
                Token::Text(text.into())
            }
        }))
    }

    /// What follows a backslash.
    fn escape(&mut self, is_bytes: bool, out: &mut Vec<u8>) -> Result<(), Issue> {
        let wrong = self.wrong("unable to unescape string");
        let letter = self.rest().chars().next().ok_or_else(|| wrong.clone())?;
        self.at += letter.len_utf8();
        let plain = match letter {
            'a' => 0x07,
            'b' => 0x08,
            'f' => 0x0C,
            'n' => b'\n',
            'r' => b'\r',
            't' => b'\t',
            'v' => 0x0B,
            '\\' | '?' | '"' | '\'' | '`' => letter as u8,
            _ => {
                let (radix, length) = match letter {
                    'x' | 'X' => (16, 2),
                    'u' if !is_bytes => (16, 4),
                    'U' if !is_bytes => (16, 8),
                    '0'..='3' => {
                        self.at -= 1;
                        (8, 3)
                    }
                    _ => return Err(wrong),
                };
                let digits =
                    self.rest().get(..length).filter(|digits| digits.chars().all(|c| c.is_digit(radix)));
                let digits = digits.ok_or_else(|| wrong.clone())?;
                let code = u32::from_str_radix(digits, radix).map_err(|_| wrong.clone())?;
                self.at += length;
                match (is_bytes, char::from_u32(code)) {
                    (true, _) => out.push(u8::try_from(code).map_err(|_| wrong)?),
                    (false, Some(letter)) => {
                        out.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
                    }
                    (false, None) => return Err(wrong),
                }
                return Ok(());
            }
        };
        out.push(plain);
        Ok(())
    }
}
