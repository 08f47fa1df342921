//! Glob patterns for keys and channels, as in KEYS, SCAN and PSUBSCRIBE: `*`, `?`, `[a-z]`, `[^a]`, and `\`
//! as the escape character.
//!
//! The matcher is greedy and backtracks only to the last star: after a mismatch, that star takes one more
//! byte of the text. For `*ab` and `aab`, the star first takes nothing, `b` fails against the second `a`, and
//! the star then takes the first `a`.

use bytes::Bytes;

/// A match that may need more comparisons than this counts as long.
const STEPS_MAX: usize = 1 << 18;

/// Runs `work`, which matches patterns and texts of these total lengths. If the work may be long, the runtime
/// first hands the other tasks of this worker thread to another thread.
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

/// The point to which the matcher returns after a mismatch.
struct LastStar {
    /// The position in the pattern after the star.
    pattern_at: usize,
    /// The position in the text after the bytes that the star has taken.
    text_at: usize,
}

fn compare(pattern: &[u8], text: &[u8]) -> bool {
    let mut pattern_at = 0;
    let mut text_at = 0;
    let mut last_star = None;
    while text_at < text.len() {
        if pattern.get(pattern_at) == Some(&b'*') {
            // A star first takes no byte.
            pattern_at += 1;
            last_star = Some(LastStar { pattern_at, text_at });
        } else if let Some(length) = match_byte(&pattern[pattern_at..], text[text_at]) {
            pattern_at += length;
            text_at += 1;
        } else if let Some(star) = &mut last_star {
            // A mismatch: the last star takes one more byte, and matching resumes after it.
            star.text_at += 1;
            pattern_at = star.pattern_at;
            text_at = star.text_at;
        } else {
            return false;
        }
    }
    // The text is used up, so only stars may remain of the pattern.
    pattern[pattern_at..].iter().all(|byte| *byte == b'*')
}

/// Matches `byte` against the first element of the pattern. Returns the length of that element if they match.
fn match_byte(pattern: &[u8], byte: u8) -> Option<usize> {
    match pattern {
        [] => None,
        [b'?', ..] => Some(1),
        [b'\\', plain, ..] => (*plain == byte).then_some(2),
        [b'[', set @ ..] => {
            let (is_match, after_set) = match_set(set, byte);
            is_match.then_some(pattern.len() - after_set.len())
        }
        [plain, ..] => (*plain == byte).then_some(1),
    }
}

/// Matches `byte` against a set such as `[^a-z]`. `set` is the pattern after the opening bracket. Returns
/// whether the byte matches, and the pattern after the closing bracket.
fn match_set(set: &[u8], byte: u8) -> (bool, &[u8]) {
    let is_negated = set.first() == Some(&b'^');
    let mut unread = if is_negated { &set[1..] } else { set };
    let mut is_member = false;
    let after_set = loop {
        match unread {
            // An unclosed set extends to the end of the pattern.
            [] => break unread,
            [b']', tail @ ..] => break tail,
            [b'\\', plain, tail @ ..] => {
                is_member |= *plain == byte;
                unread = tail;
            }
            // The ends of a range may come in either order.
            [first, b'-', last, tail @ ..] if *last != b']' => {
                is_member |= (first.min(last)..=first.max(last)).contains(&&byte);
                unread = tail;
            }
            [plain, tail @ ..] => {
                is_member |= *plain == byte;
                unread = tail;
            }
        }
    };
    (is_member != is_negated, after_set)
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
        // Each of these texts matches its pattern.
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

        // None of these texts matches.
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

    /// A matcher that backtracked to every star would try each way of spreading the text over 1,000 stars,
    /// and never finish.
    #[test]
    fn f24_a_hostile_pattern_takes_no_time() {
        let pattern = "*a".repeat(1_000) + "b";
        let text = "a".repeat(10_000);
        assert!(!matches(pattern.as_bytes(), text.as_bytes()));
    }
}
