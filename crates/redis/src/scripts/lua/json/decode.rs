//! `cjson.decode`: turns JSON text into a Lua value. The error messages are those of Redis.
//!
//! The decoder is a recursive descent parser. `Decoder::next_token` cuts the text into tokens.
//! `Decoder::value` gets the first token of a value, and reads the remaining tokens of that value. It builds
//! Lua values directly, so the memory limit of the script covers them.

use mlua::{Error, Lua, Result, Value};

use super::encode::DEPTH_MAX;

/// The length of an escape `\uXXXX`, which spells one UTF-16 code unit.
const UNICODE_ESCAPE_BYTES: usize = 6;
const BACKSPACE: u8 = 0x08;
const FORM_FEED: u8 = 0x0c;

/// Decodes `argument`, which has to be a string or a number.
pub(crate) fn decode(lua: &Lua, argument: Value) -> Result<Value> {
    let kind = argument.type_name();
    let Some(string) = lua.coerce_string(argument)? else {
        return Err(Error::runtime(format!("bad argument #1 to 'decode' (string expected, got {kind})")));
    };
    let text = string.as_bytes();
    let mut decoder = Decoder { lua, text: &text, offset: 0, token_offset: 0 };
    let first = decoder.next_token()?;
    let value = decoder.value(first, 1)?;
    match decoder.next_token()? {
        Token::End => Ok(value),
        other => Err(decoder.expected("the end", &other)),
    }
}

enum Token {
    /// A bracket, a brace, a colon or a comma.
    Punctuation(u8),
    /// A string, a number, a boolean or null.
    Scalar(Value),
    /// Text that is no token, with the problem for the error message.
    Invalid(&'static str),
    End,
}

struct Decoder<'d> {
    lua: &'d Lua,
    text: &'d [u8],
    /// The position of the next unread byte.
    offset: usize,
    /// The start of the last token, or of its invalid part.
    token_offset: usize,
}

impl Decoder<'_> {
    /// Reads the value that begins with the token `first`. The outermost value has the `depth` 1.
    fn value(&mut self, first: Token, depth: usize) -> Result<Value> {
        let (closing_bracket, expected_after_item) = match first {
            Token::Scalar(value) => return Ok(value),
            Token::Punctuation(b'[') => (b']', "comma or array end"),
            Token::Punctuation(b'{') => (b'}', "comma or object end"),
            other => return Err(self.expected("value", &other)),
        };
        if depth > DEPTH_MAX {
            let message =
                format!("Found too many nested data structures ({depth}) at character {}", self.offset);
            return Err(Error::runtime(message));
        }

        // An array and an object both become a table. They differ only in the form of their items.
        let is_array = closing_bracket == b']';
        let table = self.lua.create_table()?;
        let mut item_start = self.next_token()?;
        if matches!(item_start, Token::Punctuation(byte) if byte == closing_bracket) {
            return Ok(Value::Table(table));
        }
        loop {
            if is_array {
                table.raw_push(self.value(item_start, depth + 1)?)?;
            } else {
                let name = self.member_name(item_start)?;
                let value_start = self.next_token()?;
                table.raw_set(name, self.value(value_start, depth + 1)?)?;
            }
            item_start = match self.next_token()? {
                Token::Punctuation(b',') => self.next_token()?,
                Token::Punctuation(byte) if byte == closing_bracket => return Ok(Value::Table(table)),
                other => return Err(self.expected(expected_after_item, &other)),
            };
        }
    }

    /// Returns the token `first` as the name of an object's member, and reads the colon after it.
    fn member_name(&mut self, first: Token) -> Result<Value> {
        let name = match first {
            Token::Scalar(name @ Value::String(_)) => name,
            other => return Err(self.expected("object key string", &other)),
        };
        match self.next_token()? {
            Token::Punctuation(b':') => Ok(name),
            other => Err(self.expected("colon", &other)),
        }
    }

    /// Skips whitespace, and reads one token.
    fn next_token(&mut self) -> Result<Token> {
        self.offset += self.text[self.offset..].iter().take_while(|byte| b" \t\r\n".contains(byte)).count();
        self.token_offset = self.offset;
        let (token, length) = match &self.text[self.offset..] {
            [] => (Token::End, 0),
            [b'"', ..] => return self.string(),
            [byte @ (b'[' | b']' | b'{' | b'}' | b':' | b','), ..] => (Token::Punctuation(*byte), 1),
            unread if unread.starts_with(b"true") => (Token::Scalar(Value::Boolean(true)), 4),
            unread if unread.starts_with(b"false") => (Token::Scalar(Value::Boolean(false)), 5),
            unread if unread.starts_with(b"null") => (Token::Scalar(Value::NULL), 4),
            unread => self.number(unread)?,
        };
        self.offset += length;
        Ok(token)
    }

    /// The number at the start of `text`, and its length. `text` is not empty.
    fn number(&self, text: &[u8]) -> Result<(Token, usize)> {
        // Letters count too, because `cjson` accepts numbers such as `0x10` and `NaN`.
        let length =
            text.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count();
        // This is the conversion of Lua's `tonumber`. It also takes a leading point, which JSON forbids.
        let number = self.lua.coerce_number(Value::String(self.lua.create_string(&text[..length])?))?;
        Ok(match number {
            Some(number) if text[0] != b'.' => (Token::Scalar(Value::Number(number)), length),
            _ => (Token::Invalid("invalid token"), 0),
        })
    }

    /// Reads a string from its opening quote on, and resolves its escapes.
    fn string(&mut self) -> Result<Token> {
        let mut bytes = Vec::new();
        self.offset += 1;
        let problem = loop {
            // The next byte of the string, and the length of its spelling in the text.
            let (byte, length) = match &self.text[self.offset..] {
                [] | [0, ..] => break "unexpected end of string",
                [b'"', ..] => {
                    self.offset += 1;
                    return Ok(Token::Scalar(Value::String(self.lua.create_string(bytes)?)));
                }
                unread @ [b'\\', b'u', ..] => {
                    // A character takes one escape, or two escapes for a surrogate pair.
                    let code_units = unread.chunks(UNICODE_ESCAPE_BYTES).map_while(code_unit);
                    let Some(Ok(character)) = char::decode_utf16(code_units).next() else {
                        break "invalid unicode escape code";
                    };
                    bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                    self.offset += UNICODE_ESCAPE_BYTES * character.len_utf16();
                    continue;
                }
                [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => (*byte, 2),
                [b'\\', b'b', ..] => (BACKSPACE, 2),
                [b'\\', b'f', ..] => (FORM_FEED, 2),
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

    /// The error for the token `found`, in a place where the text should have `expected`.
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
    // `from_str_radix` would accept a plus sign.
    let digits = escape.strip_prefix(b"\\u").filter(|digits| digits.len() == 4 && digits[0] != b'+')?;
    u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}
