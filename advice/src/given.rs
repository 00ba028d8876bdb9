//! Checks values that people type before anything connects: values of 0, which would silently mean a
//! default, and addresses.

use std::net::Ipv6Addr;

use plimsoll_host::config::{Address, ByteSize, Span};

/// Parses a time of 1ms or more. Clusters count in milliseconds; 0 would mean "as usual" or "for ever".
pub fn time(text: &str) -> Result<Span, String> {
    let span: Span = text.parse()?;
    if span.0.as_millis() == 0 { Err(format!("'{text}' is too short; the minimum is 1ms")) } else { Ok(span) }
}

/// Parses a size of 1 byte or more. To clusters, 0 would mean "as usual" or "without limit".
pub fn size(text: &str) -> Result<ByteSize, String> {
    let size: ByteSize = text.parse()?;
    if size.0 == 0 { Err(format!("'{text}' is too small; the minimum is 1B")) } else { Ok(size) }
}

/// Meaning of a letter after a backslash, as in the templates of `consume`.
pub fn escape(letter: char) -> Option<char> {
    match letter {
        'n' => Some('\n'),
        't' => Some('\t'),
        'r' => Some('\r'),
        '\\' => Some('\\'),
        _ => None,
    }
}

/// Replaces `\t` by a tab and so on. Any other backslash stays as it is.
pub fn separator(text: &str) -> Result<String, std::convert::Infallible> {
    let mut letters = text.chars().peekable();
    let mut plain = String::with_capacity(text.len());
    while let Some(letter) = letters.next() {
        let escaped = letters.peek().copied().filter(|_| letter == '\\').and_then(escape);
        plain.push(escaped.unwrap_or(letter));
        if escaped.is_some() {
            letters.next();
        }
    }
    Ok(plain)
}

/// Returns whether `text` is `HOST:PORT`, as the SDK accepts it.
pub fn is_address(text: &str) -> bool {
    address(text).is_ok()
}

/// As [`is_address`].
///
/// # Errors
/// The mistake, and the correct form if it can be derived.
fn address(text: &str) -> Result<(), String> {
    if let Some((scheme, rest)) = text.split_once("://") {
        let rest = rest.split('/').next().unwrap_or_default();
        return Err(format!("'{text}' is a URL; leave out {scheme}:// and give HOST:PORT, such as {rest}"));
    }
    if let Some((host, port)) = text.rsplit_once(':')
        && host.parse::<Ipv6Addr>().is_ok()
    {
        return Err(format!("'{text}' is an IPv6 address without brackets; write [{host}]:{port}"));
    }
    Address::parse_reachable(text).map(drop).map_err(|why| format!("'{text}' {why}"))
}

/// Checks a list of controllers: at least one, each `[ID@]HOST:PORT`.
///
/// # Errors
/// The first wrong controller, and the mistake.
pub fn controllers(controllers: &[String]) -> Result<(), String> {
    if controllers.is_empty() {
        return Err("no controller is given: name at least one HOST:PORT".to_owned());
    }
    controllers.iter().try_for_each(|text| match text.split_once('@') {
        Some((id, "")) => Err(format!("'{id}@' is not HOST:PORT: the address after the @ is missing")),
        Some((id, rest)) if id.parse::<u64>().is_ok_and(|id| id > 0) => address(rest),
        Some(_) => Err(format!("'{text}' is not [ID@]HOST:PORT: an ID is a number from 1")),
        None => address(text),
    })
}

/// A limit, or `None` for `forever`.
pub fn or_forever<T>(text: &str, limit: impl Fn(&str) -> Result<T, String>) -> Result<Option<T>, String> {
    if text == "forever" {
        Ok(None)
    } else {
        limit(text).map(Some).map_err(|why| format!("{why}; or forever"))
    }
}

/// An IP address or a network.
pub fn network(text: &str) -> Result<String, String> {
    plimsoll_proto::access::check_network(text).map(|()| text.to_owned()).map_err(|why| why.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn none_of_something_is_no_value() {
        assert_eq!(time("1ms").map(|span| span.to_string()), Ok("1ms".to_owned()));
        assert_eq!(size("1"), Ok(ByteSize(1)));
        for none in ["0s", "0ms", "999us", "10XB", ""] {
            assert!(time(none).is_err(), "{none}");
        }
        for none in ["0", "0GiB", "-1", ""] {
            assert!(size(none).is_err(), "{none}");
        }
    }

    #[test]
    fn separators_are_typed_as_in_templates() {
        for (typed, meant) in [
            ("\\t", "\t"),
            ("\t", "\t"),
            (", ", ", "),
            ("\\", "\\"),
            ("\\\\n", "\\n"),
            ("\\|\\r\\n", "\\|\r\n"),
            ("", ""),
        ] {
            assert_eq!(separator(typed).as_deref(), Ok(meant), "{typed}");
        }
    }

    #[test]
    fn controllers_are_addresses() {
        let given =
            |texts: &[&str]| controllers(&texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>());
        assert_eq!(given(&["a:1", "2@[::1]:7001"]), Ok(()));
        assert!(given(&[]).is_err());
        for (wrong, remedy) in [
            ("", ""),
            ("nonsense", "has no port"),
            ("a:", "no port"),
            (":1", ""),
            ("a:0", "port 0"),
            ("a:70000", "no port"),
            ("a b:1", ""),
            ("x@a:1", "a number from 1"),
            ("http://a:7001", "such as a:7001"),
            ("https://a:7001/", "such as a:7001"),
            ("::1:9", "write [::1]:9"),
            ("fe80::1:7001", "write [fe80::1]:7001"),
            ("[a]:1", ""),
        ] {
            let why = given(&["a:1", wrong]).expect_err(wrong);
            assert!(why.contains(&format!("'{wrong}'")) && why.contains(remedy), "{why}");
        }
        assert!(given(&["1@a"]).is_err());
    }
}
