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
    let (mut redacted, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(first) = rest.chars().next() {
        let (kept, hidden) = token_at(rest).or_else(|| key_at(rest)).unwrap_or((first.len_utf8(), 0));
        redacted.push_str(&rest[..kept]);
        if hidden > 0 {
            redacted.push_str(HIDDEN);
        }
        rest = &rest[kept + hidden..];
    }
    redacted
}

/// If `text` begins with a token or an encryption key: the lengths of its public and of its secret part.
fn token_at(text: &str) -> Option<(usize, usize)> {
    let digits = |text: &str| {
        Some(text.bytes().take_while(u8::is_ascii_hexdigit).count()).filter(|count| *count >= DIGITS_MIN)
    };
    let id = text.strip_prefix("pentad_")?;
    let secret = id.strip_prefix("key_").or_else(|| id[digits(id)?..].strip_prefix('_'))?;
    Some((text.len() - secret.len(), digits(secret)?))
}

/// The same for a private key in PEM form. Without its last line, the key takes all of `text`.
fn key_at(text: &str) -> Option<(usize, usize)> {
    const LABEL_END: &str = "PRIVATE KEY-----";
    let label = text.strip_prefix("-----BEGIN ")?;
    let body = label.get(label.find('-')?.checked_sub("PRIVATE KEY".len())?..)?.strip_prefix(LABEL_END)?;
    let last_line = body.split_once("-----END ").and_then(|(_, label)| label.split_once(LABEL_END));
    let after = last_line.map_or("", |(_, after)| after);
    Some((0, text.len() - after.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::Token;

    #[test]
    fn tokens_and_keys_are_hidden_wherever_they_stand() {
        let token = Token::draw().unwrap();
        let (whole, public) = (token.reveal(), format!("pentad_{}_[secret]", token.id()));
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
