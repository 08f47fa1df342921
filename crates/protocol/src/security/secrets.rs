//! Removes secrets from messages.
//!
//! A message repeats the path or address that it is about. A user may have put a token or a key there by
//! mistake, and messages end up in logs.

/// Stands where a secret was.
const HIDDEN: &str = "[secret]";
/// The least number of digits in both parts of a token. A token that was cut short is still worth hiding.
const DIGITS_MIN: usize = 8;

/// `text` without the secrets of tokens, encryption keys and private keys. The id of a token stays.
///
/// ```
/// let text = "cannot read pentad_0123456789abcdef_00112233445566778899aabbccddeeff";
/// assert_eq!(pentad_protocol::security::redact(text), "cannot read pentad_0123456789abcdef_[secret]");
/// ```
pub fn redact(text: &str) -> String {
    let mut redacted = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let plain_letter = Split { kept: first.len_utf8(), hidden: 0 };
        let Split { kept, hidden } = token_at(rest).or_else(|| key_at(rest)).unwrap_or(plain_letter);
        redacted.push_str(&rest[..kept]);
        if hidden > 0 {
            redacted.push_str(HIDDEN);
        }
        rest = &rest[kept + hidden..];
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
    let digits = |text: &str| {
        let count = text.bytes().take_while(u8::is_ascii_hexdigit).count();
        (count >= DIGITS_MIN).then_some(count)
    };
    let id = text.strip_prefix("pentad_")?;
    let secret = id.strip_prefix("key_").or_else(|| id[digits(id)?..].strip_prefix('_'))?;
    Some(Split { kept: text.len() - secret.len(), hidden: digits(secret)? })
}

/// Finds a private key in PEM form at the start of `text`. Without its last line, the key takes all of `text`.
fn key_at(text: &str) -> Option<Split> {
    const LABEL_END: &str = "PRIVATE KEY-----";
    let label = text.strip_prefix("-----BEGIN ")?;
    // The label may name the kind of the key first, as in `RSA PRIVATE KEY`.
    let kind_length = label.find('-')?.checked_sub("PRIVATE KEY".len())?;
    let body = label.get(kind_length..)?.strip_prefix(LABEL_END)?;
    let last_line = body.split_once("-----END ").and_then(|(_, label)| label.split_once(LABEL_END));
    let after = last_line.map_or("", |(_, after)| after);
    Some(Split { kept: 0, hidden: text.len() - after.len() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::Token;

    #[test]
    fn tokens_and_keys_are_hidden_wherever_they_stand() {
        let token = Token::draw().unwrap();
        let whole = token.reveal();
        let public = format!("pentad_{}_[secret]", token.id());
        assert_eq!(
            redact(&format!("é {whole}/ca.crt '{}'", &whole[..40])),
            format!("é {public}/ca.crt '{public}'")
        );
        let key = "-----BEGIN EC PRIVATE KEY-----\nMIGH\n-----END EC PRIVATE KEY-----";
        assert_eq!(redact(&format!("no {key}/ca.crt")), "no [secret]/ca.crt");
        assert_eq!(redact(&"no -----BEGIN PRIVATE KEY-----\nMIGH ".repeat(2)), "no [secret]");
        assert_eq!(redact("no pentad_key_00112233aabb!"), "no pentad_key_[secret]!");
        for harmless in
            ["pentad_store_keys", "pentad_add_face", "-----BEGIN CERTIFICATE-----", "-----BEGIN é0123456789-"]
        {
            assert_eq!(redact(harmless), harmless);
        }
    }
}
