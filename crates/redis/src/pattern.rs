//! Glob patterns for keys: `*`, `?`, `[a-z]`, `[^a]`, and `\` as the escape character.

use bytes::Bytes;

/// Matching that may take more comparisons leaves the workers of the runtime.
const STEPS_MAX: usize = 1 << 18;

/// Runs `work`, which matches patterns and texts of these total lengths.
pub(crate) fn matching<T>(pattern_bytes: usize, text_bytes: usize, work: impl FnOnce() -> T) -> T {
    if pattern_bytes.saturating_mul(text_bytes) > STEPS_MAX {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

/// Whether `text` matches `pattern`. The time is at most proportional to the product of their lengths.
pub(crate) fn matches(pattern: &[u8], text: &[u8]) -> bool {
    matching(pattern.len(), text.len(), || compare(pattern, text))
}

fn compare(pattern: &[u8], text: &[u8]) -> bool {
    let (mut at, mut place) = (0, 0);
    // The last star, and how much of the text it matches.
    let mut star: Option<(usize, usize)> = None;
    while place < text.len() {
        if pattern.get(at) == Some(&b'*') {
            at += 1;
            star = Some((at, place));
            continue;
        }
        match one(&pattern[at..], text[place]) {
            Some(length) => (at, place) = (at + length, place + 1),
            None => match &mut star {
                Some((behind, from)) => {
                    *from += 1;
                    (at, place) = (*behind, *from);
                }
                None => return false,
            },
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}

/// The length of the first part of the pattern if it matches one character.
fn one(pattern: &[u8], byte: u8) -> Option<usize> {
    match pattern {
        [] => None,
        [b'?', ..] => Some(1),
        [b'\\', plain, ..] => (*plain == byte).then_some(2),
        [b'[', set @ ..] => {
            let (is_not, mut rest) = match set {
                [b'^', rest @ ..] => (true, rest),
                rest => (false, rest),
            };
            let mut is_in = false;
            loop {
                rest = match rest {
                    // An unclosed set extends to the end of the pattern.
                    [] => break,
                    [b']', rest @ ..] => {
                        let length = pattern.len() - rest.len();
                        return (is_in != is_not).then_some(length);
                    }
                    [b'\\', plain, rest @ ..] => {
                        is_in |= *plain == byte;
                        rest
                    }
                    [first, b'-', last, rest @ ..] if *last != b']' => {
                        is_in |= (first.min(last)..=first.max(last)).contains(&&byte);
                        rest
                    }
                    [plain, rest @ ..] => {
                        is_in |= *plain == byte;
                        rest
                    }
                };
            }
            (is_in != is_not).then_some(pattern.len())
        }
        [plain, ..] => (*plain == byte).then_some(1),
    }
}

/// The literal prefix of every text that matches the pattern.
pub(crate) fn prefix(pattern: &[u8]) -> Bytes {
    let end = pattern.iter().position(|byte| matches!(byte, b'*' | b'?' | b'[' | b'\\'));
    Bytes::copy_from_slice(&pattern[..end.unwrap_or(pattern.len())])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, text) in [
            ("h?llo", "hello"),
            ("h*llo", "heeeello"),
            ("h[ae]llo", "hallo"),
            ("h[^e]llo", "hallo"),
            ("h[b-a]llo", "hallo"),
            ("\\*x", "*x"),
            ("[a\\]]", "]"),
            ("*a*b", "xaybzb"),
            ("**", ""),
            ("", ""),
        ] {
            assert!(matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
        for (pattern, text) in [
            ("h?llo", "hllo"),
            ("h*llo", "hell"),
            ("h[a-b]llo", "hcllo"),
            ("h[^e]llo", "hello"),
            ("\\*x", "ax"),
            ("[]a", "]a"),
            ("*a*b", "xaybz"),
            ("", "a"),
        ] {
            assert!(!matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
        assert_eq!(prefix(b"user:*:x"), "user:");
    }

    #[test]
    fn f24_a_hostile_pattern_takes_no_time() {
        let (pattern, text) = ("*a".repeat(1_000) + "b", "a".repeat(10_000));
        assert!(!matches(pattern.as_bytes(), text.as_bytes()));
    }
}
