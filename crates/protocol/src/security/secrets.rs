//! Removes secrets from messages.
//!
//! A message repeats the path or address that it is about. A user may have put a token or a key there by
//! mistake, and messages end up in logs. [`redact`] tests at each character whether one of these begins:
//!
//! | text | result |
//! | --- | --- |
//! | a token, `pentad_ID_SECRET` | `pentad_ID_[secret]` |
//! | an encryption key, `pentad_key_SECRET` | `pentad_key_[secret]` |
//! | a private key in PEM form | `[secret]` |

/// The text that replaces a secret.
const HIDDEN: &str = "[secret]";
/// The least number of hexadecimal digits that count as an id or a secret. Real ones are longer, but a token
/// that was cut short is still worth hiding.
const DIGITS_MIN: usize = 8;

/// `text` without the secrets of tokens, encryption keys and private keys. The id of a token stays.
///
/// ```
/// let text = "cannot read pentad_0123456789abcdef_00112233445566778899aabbccddeeff";
/// assert_eq!(pentad_protocol::security::redact(text), "cannot read pentad_0123456789abcdef_[secret]");
/// ```
pub fn redact(text: &str) -> String {
    let mut redacted = String::with_capacity(text.len());
    let mut remaining = text;
    while let Some(first) = remaining.chars().next() {
        let plain_character = Split { kept: first.len_utf8(), hidden: 0 };
        let Split { kept, hidden } =
            token_at(remaining).or_else(|| private_key_at(remaining)).unwrap_or(plain_character);
        redacted.push_str(&remaining[..kept]);
        if hidden > 0 {
            redacted.push_str(HIDDEN);
        }
        remaining = &remaining[kept + hidden..];
    }
    redacted
}

/// Divides the start of a text: `kept` public bytes come first, and `hidden` secret bytes follow.
struct Split {
    kept: usize,
    hidden: usize,
}

/// Finds a token (`pentad_ID_SECRET`) or an encryption key (`pentad_key_SECRET`) at the start of `text`.
fn token_at(text: &str) -> Option<Split> {
    let after_prefix = text.strip_prefix("pentad_")?;
    let from_secret = match after_prefix.strip_prefix("key_") {
        Some(from_secret) => from_secret,
        None => {
            let id_digits = leading_digits(after_prefix)?;
            after_prefix[id_digits..].strip_prefix('_')?
        }
    };
    Some(Split { kept: text.len() - from_secret.len(), hidden: leading_digits(from_secret)? })
}

/// The number of hexadecimal digits at the start of `text`; `None` if there are fewer than `DIGITS_MIN`.
fn leading_digits(text: &str) -> Option<usize> {
    let count = text.bytes().take_while(u8::is_ascii_hexdigit).count();
    (count >= DIGITS_MIN).then_some(count)
}

/// Finds a private key in PEM form at the start of `text`. If the key lacks its last line, all of `text` is
/// hidden.
///
/// ```text
/// -----BEGIN RSA PRIVATE KEY-----
/// the body
/// -----END RSA PRIVATE KEY-----
/// ```
fn private_key_at(text: &str) -> Option<Split> {
    const LABEL_END: &str = "PRIVATE KEY-----";
    let from_label = text.strip_prefix("-----BEGIN ")?;
    // The label ends at the next dash. It may name the kind of the key first, such as `RSA `.
    let label_length = from_label.find('-')?;
    let kind_length = label_length.checked_sub("PRIVATE KEY".len())?;
    let from_body = from_label.get(kind_length..)?.strip_prefix(LABEL_END)?;

    let mut after_key = "";
    if let Some((_body, from_end_label)) = from_body.split_once("-----END ")
        && let Some((_kind, after_last_line)) = from_end_label.split_once(LABEL_END)
    {
        after_key = after_last_line;
    }
    Some(Split { kept: 0, hidden: text.len() - after_key.len() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::Token;

    #[test]
    fn tokens_and_keys_are_hidden_wherever_they_stand() {
        // A whole token, and a token that is cut within its secret. The `é` is a character of two bytes.
        let token = Token::draw().unwrap();
        let whole = token.reveal();
        let public = format!("pentad_{}_[secret]", token.id());
        assert_eq!(
            redact(&format!("é {whole}/ca.crt '{}'", &whole[..40])),
            format!("é {public}/ca.crt '{public}'")
        );

        // A whole private key, private keys without their last line, and an encryption key.
        let key = "-----BEGIN EC PRIVATE KEY-----\nMIGH\n-----END EC PRIVATE KEY-----";
        assert_eq!(redact(&format!("no {key}/ca.crt")), "no [secret]/ca.crt");
        assert_eq!(redact(&"no -----BEGIN PRIVATE KEY-----\nMIGH ".repeat(2)), "no [secret]");
        assert_eq!(redact("no pentad_key_00112233aabb!"), "no pentad_key_[secret]!");

        // These texts only begin like a secret.
        for harmless in
            ["pentad_store_keys", "pentad_add_face", "-----BEGIN CERTIFICATE-----", "-----BEGIN é0123456789-"]
        {
            assert_eq!(redact(harmless), harmless);
        }
    }
}
