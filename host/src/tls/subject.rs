//! The name for which the subject of a certificate stands.

use x509_parser::asn1_rs::{Tag, ToDer as _};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// The attributes that RFC 2253 writes with a keyword.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Returns the common name if there is exactly one, and `None` if there is none.
///
/// Of several common names, none is the owner's alone: a directory may have `CN=alice,CN=Users`, `CN=bob,CN=Users` and
/// `CN=alice,CN=Guests`. The name is then the whole subject. So it is for `CN=*`, which a permission would read as every user.
pub(super) fn name_of(subject: &X509Name<'_>) -> Option<String> {
    match subject.iter_common_name().collect::<Vec<_>>()[..] {
        [] => None,
        [only] if only.as_slice() != b"*" => text_of(only),
        _ => whole(subject),
    }
}

/// The subject in the form of RFC 2253, with its last part first.
pub(super) fn whole(subject: &X509Name<'_>) -> Option<String> {
    let mut parts = Vec::new();
    for part in subject.iter() {
        parts.push(part.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let number = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == number).map(|(_, keyword)| *keyword);
    if let (Some(keyword), Some(text)) = (keyword, text_of(attribute)) {
        return Some(format!("{keyword}={}", escaped(&text)));
    }
    let encoded = attribute.attr_value().to_der_vec().ok()?;
    Some(format!("{}=#{}", keyword.unwrap_or(&number), hex::encode(encoded)))
}

/// Authorities fill a TeletexString with UTF-8 or with Latin-1.
fn text_of(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    if attribute.attr_value().tag() != Tag::TeletexString {
        return attribute.as_str().ok().map(str::to_owned);
    }
    let bytes = attribute.as_slice();
    Some(
        str::from_utf8(bytes).map_or_else(|_| bytes.iter().copied().map(char::from).collect(), str::to_owned),
    )
}

/// Escapes the separators, so that no value reads as two parts. Also escapes the ASCII characters that a user name can't have.
fn escaped(value: &str) -> String {
    let mut text = String::new();
    for (at, letter) in value.char_indices() {
        let is_outer_space = letter == ' ' && (at == 0 || at + 1 == value.len());
        if letter == '*' || letter.is_ascii_control() || is_outer_space {
            text.push_str(&format!("\\{:02X}", u32::from(letter)));
        } else if ",=+<>#;\"\\".contains(letter) {
            text.extend(['\\', letter]);
        } else {
            text.push(letter);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::access::check_name;
    use x509_parser::asn1_rs::FromDer as _;

    use super::*;

    fn der(tag: u8, content: &[u8]) -> Vec<u8> {
        [&[tag, u8::try_from(content.len()).unwrap()], content].concat()
    }

    /// An attribute of the type 2.5.4.`kind`.
    fn typed(kind: u8, tag: u8, value: &str) -> Vec<u8> {
        der(0x30, &[der(6, &[0x55, 4, kind]), der(tag, value.as_bytes())].concat())
    }

    #[test]
    fn one_common_name_is_the_user_and_otherwise_the_whole_subject() {
        const UTF8: u8 = 12;
        const UTF16: u8 = 30;
        const TELETEX: u8 = 20;
        let in_latin_1 = der(0x30, &[der(6, &[0x55, 4, 3]), der(TELETEX, b"Zo\xeb")].concat());
        let (cn, ou) = (|value| typed(3, UTF8, value), |value| typed(11, UTF8, value));
        for (parts, expected) in [
            (vec![ou("prod")], None),
            (vec![ou("prod"), cn("Doe, Jane")], Some("Doe, Jane")),
            (vec![ou("x"), cn("Users"), cn("alice")], Some("CN=alice,CN=Users,OU=x")),
            (vec![cn("Users"), cn("bob")], Some("CN=bob,CN=Users")),
            (vec![cn("bob"), cn("Users")], Some("CN=Users,CN=bob")),
            (vec![[cn("a"), cn("b")].concat()], Some("CN=a+CN=b")),
            (vec![cn("Users,OU=x"), cn("alice")], Some(r"CN=alice,CN=Users\,OU\=x")),
            (vec![cn(" a b "), cn("\\\0")], Some(r"CN=\\\00,CN=\20a b\20")),
            (vec![cn("Users"), typed(3, UTF16, "\0a")], Some("CN=#1e020061,CN=Users")),
            (vec![cn("Users"), cn("a"), typed(5, UTF8, "7")], Some("2.5.4.5=#0c0137,CN=a,CN=Users")),
            (vec![in_latin_1], Some("Zo\u{eb}")),
            (vec![cn("Users"), typed(3, TELETEX, "my_app")], Some("CN=my_app,CN=Users")),
            (vec![cn("*")], Some(r"CN=\2A")),
        ] {
            let sets: Vec<u8> = parts.iter().flat_map(|part| der(0x31, part)).collect();
            let encoded = der(0x30, &sets);
            assert_eq!(name_of(&X509Name::from_der(&encoded).unwrap().1).as_deref(), expected);
            assert!(expected.is_none_or(|name| check_name(name).is_ok()), "{expected:?}");
        }
    }
}
