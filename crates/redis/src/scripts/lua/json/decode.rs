//! `cjson.decode`. It builds Lua values directly, so the memory limit of the script covers them.
//!
//! The decoder is a recursive descent parser with one token of lookahead.

use mlua::{Error, Lua, Result, Value};

use super::encode::DEPTH_MAX;

pub(crate) fn decode(lua: &Lua, text: Value) -> Result<Value> {
    let kind = text.type_name();
    let Some(text) = lua.coerce_string(text)? else {
        return Err(Error::runtime(format!("bad argument #1 to 'decode' (string expected, got {kind})")));
    };
    let text = text.as_bytes();
    let mut decoder = Decoder { lua, text: &text, offset: 0, token_offset: 0 };
    let first = decoder.token()?;
    let value = decoder.value(first, 1)?;
    match decoder.token()? {
        Token::End => Ok(value),
        other => Err(decoder.expected("the end", &other)),
    }
}

enum Token {
    Punctuation(u8),
    Scalar(Value),
    Invalid(&'static str),
    End,
}

struct Decoder<'d> {
    lua: &'d Lua,
    text: &'d [u8],
    offset: usize,
    /// The start of the last token, or of its invalid part.
    token_offset: usize,
}

impl Decoder<'_> {
    /// Reads the value that begins with `first`.
    fn value(&mut self, first: Token, depth: usize) -> Result<Value> {
        let (end, after_item) = match first {
            Token::Scalar(value) => return Ok(value),
            Token::Punctuation(b'[') => (b']', "comma or array end"),
            Token::Punctuation(b'{') => (b'}', "comma or object end"),
            other => return Err(self.expected("value", &other)),
        };
        if depth > DEPTH_MAX {
            let text =
                format!("Found too many nested data structures ({depth}) at character {}", self.offset);
            return Err(Error::runtime(text));
        }
        let table = self.lua.create_table()?;
        let mut token = self.token()?;
        if matches!(token, Token::Punctuation(byte) if byte == end) {
            return Ok(Value::Table(table));
        }
        loop {
            match token {
                _ if end == b']' => table.raw_push(self.value(token, depth + 1)?)?,
                Token::Scalar(name @ Value::String(_)) => {
                    let first = match self.token()? {
                        Token::Punctuation(b':') => self.token()?,
                        other => return Err(self.expected("colon", &other)),
                    };
                    table.raw_set(name, self.value(first, depth + 1)?)?;
                }
                other => return Err(self.expected("object key string", &other)),
            }
            token = match self.token()? {
                Token::Punctuation(b',') => self.token()?,
                Token::Punctuation(byte) if byte == end => return Ok(Value::Table(table)),
                other => return Err(self.expected(after_item, &other)),
            };
        }
    }

    fn token(&mut self) -> Result<Token> {
        self.offset += self.text[self.offset..].iter().take_while(|byte| b" \t\r\n".contains(byte)).count();
        self.token_offset = self.offset;
        let (token, length) = match &self.text[self.offset..] {
            [] => (Token::End, 0),
            [b'"', ..] => return self.string(),
            [byte @ (b'[' | b']' | b'{' | b'}' | b':' | b','), ..] => (Token::Punctuation(*byte), 1),
            rest if rest.starts_with(b"true") => (Token::Scalar(Value::Boolean(true)), 4),
            rest if rest.starts_with(b"false") => (Token::Scalar(Value::Boolean(false)), 5),
            rest if rest.starts_with(b"null") => (Token::Scalar(Value::NULL), 4),
            rest => {
                let length = rest
                    .iter()
                    .take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte))
                    .count();
                // The conversion of `tonumber`.
                let number =
                    self.lua.coerce_number(Value::String(self.lua.create_string(&rest[..length])?))?;
                match number {
                    Some(number) if rest[0] != b'.' => (Token::Scalar(Value::Number(number)), length),
                    _ => (Token::Invalid("invalid token"), 0),
                }
            }
        };
        self.offset += length;
        Ok(token)
    }

    fn string(&mut self) -> Result<Token> {
        let mut bytes = Vec::new();
        self.offset += 1;
        let problem = loop {
            let (byte, length) = match &self.text[self.offset..] {
                [] | [0, ..] => break "unexpected end of string",
                [b'"', ..] => {
                    self.offset += 1;
                    return Ok(Token::Scalar(Value::String(self.lua.create_string(bytes)?)));
                }
                rest @ [b'\\', b'u', ..] => {
                    let Some(Ok(character)) = char::decode_utf16(rest.chunks(6).map_while(code_unit)).next()
                    else {
                        break "invalid unicode escape code";
                    };
                    bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                    self.offset += 6 * character.len_utf16();
                    continue;
                }
                [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => (*byte, 2),
                [b'\\', b'b', ..] => (0x08, 2),
                [b'\\', b'f', ..] => (0x0c, 2),
                [b'\\', b'n', ..] => (b'\n', 2),
                [b'\\', b'r', ..] => (b'\r', 2),
                [b'\\', b't', ..] => (b'\t', 2),
                [b'\\', ..] => break "invalid escape code",
                [byte, ..] => (*byte, 1),
            };
            bytes.push(byte);
            self.offset += length;
        };
        self.token_offset = self.offset;
        Ok(Token::Invalid(problem))
    }

    fn expected(&self, expected: &str, found: &Token) -> Error {
        let found = match found {
            Token::Punctuation(b'[') => "T_ARR_BEGIN",
            Token::Punctuation(b']') => "T_ARR_END",
            Token::Punctuation(b'{') => "T_OBJ_BEGIN",
            Token::Punctuation(b'}') => "T_OBJ_END",
            Token::Punctuation(b':') => "T_COLON",
            Token::Punctuation(_) => "T_COMMA",
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::Invalid(problem) => problem,
            Token::End => "T_END",
        };
        Error::runtime(format!(
            "Expected {expected} but found {found} at character {}",
            self.token_offset + 1
        ))
    }
}

/// The value of `\uXXXX`.
fn code_unit(escape: &[u8]) -> Option<u16> {
    let digits = escape.strip_prefix(b"\\u").filter(|digits| digits.len() == 4 && digits[0] != b'+')?;
    u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}
