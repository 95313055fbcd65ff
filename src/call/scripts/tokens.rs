//! The tokens of a Lua 5.1 text (*Lua 5.1 Reference Manual*, 2.1).
//!
//! Any bytes give tokens; whether they are a program is for the compiler to say.
//!
//! Lives here: cutting a text. Not here: what the tokens tell (`reach`).

/// One token. Comments and spaces are none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token<'a> {
    Name(&'a [u8]),
    /// A keyword, an operator or a bracket.
    Mark(&'a [u8]),
    /// The text between the quotes, with its escapes undecoded.
    Text(&'a [u8]),
    Number,
}

pub(super) fn tokens(mut text: &[u8]) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    while let Some((token, length)) = first(text) {
        tokens.extend(token);
        text = text.get(length..).unwrap_or_default();
    }
    tokens
}

/// The token at the start of a text, and its length.
fn first(text: &[u8]) -> Option<(Option<Token<'_>>, usize)> {
    let span = |is_in: fn(&u8) -> bool| text.iter().take_while(|byte| is_in(byte)).count();
    if let Some((inner, length)) = long_text(text) {
        return Some((Some(Token::Text(inner)), length));
    }
    Some(match text {
        [] => return None,
        [b' ' | b'\t'..=b'\r', ..] => (None, 1),
        [b'-', b'-', rest @ ..] => match long_text(rest) {
            Some((_, length)) => (None, 2 + length),
            None => (None, span(|byte| !matches!(byte, b'\r' | b'\n'))),
        },
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => (Some(Token::Number), span(|byte| is_letter(byte) || *byte == b'.')),
        [letter, ..] if is_letter(letter) => {
            let word = &text[..span(is_letter)];
            let is_keyword = KEYWORDS.split(' ').any(|keyword| keyword.as_bytes() == word);
            (Some(if is_keyword { Token::Mark(word) } else { Token::Name(word) }), word.len())
        }
        [quote @ (b'"' | b'\''), rest @ ..] => {
            let mut end = 0;
            while let Some(byte) = rest.get(end).filter(|byte| *byte != quote) {
                end += if *byte == b'\\' { 2 } else { 1 };
            }
            (Some(Token::Text(rest.get(..end).unwrap_or(rest))), end + 2)
        }
        [b'.', b'.', b'.', ..] => (Some(Token::Mark(&text[..3])), 3),
        [b'.', b'.', ..] | [b'=' | b'~' | b'<' | b'>', b'=', ..] => (Some(Token::Mark(&text[..2])), 2),
        _ => (Some(Token::Mark(&text[..1])), 1),
    })
}

/// The contents of `[==[ ]==]` at the start of a text, and the length with the brackets.
fn long_text(text: &[u8]) -> Option<(&[u8], usize)> {
    let level = text.strip_prefix(b"[")?.iter().take_while(|byte| **byte == b'=').count();
    let inner = text[1 + level..].strip_prefix(b"[")?;
    let end = memchr::memmem::find(inner, &[b"]", &text[1..1 + level], b"]"].concat()).unwrap_or(inner.len());
    Some((&inner[..end], end + 2 * (level + 2)))
}

fn is_letter(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || *byte == b'_'
}

const KEYWORDS: &str =
    "and break do else elseif end false for function if in local nil not or repeat return then true until while";
