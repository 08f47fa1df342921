//! Tells URLs from paths.

use std::path::Path;

/// The argument as a URL, if it begins with `SCHEME://`. A path of that form needs `./` before it.
pub(crate) fn url_of(argument: &Path) -> Option<&str> {
    let text = argument.to_str()?;
    let (scheme, _) = text.split_once("://")?;
    (scheme.len() > 1 && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric())).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_scheme_at_the_beginning_makes_a_url() {
        for url in ["s3://bucket", "file:///srv/a", "ftp://host/a"] {
            assert_eq!(url_of(Path::new(url)), Some(url));
        }
        for path in ["s3", "s3:/bucket", "./s3://bucket", "a/b://c", "://a", "C://data"] {
            assert_eq!(url_of(Path::new(path)), None);
        }
    }
}
