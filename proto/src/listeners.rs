//! Names of the further listeners that a storage node has for Kafka clients.

use std::collections::BTreeSet;

const LISTENERS_MAX: usize = 8;
const NAME_BYTES_MAX: usize = 32;

/// Checks the names of all such listeners of one node.
///
/// # Errors
/// The mistake, as a sentence.
pub fn check_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for name in names {
        let fits = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(fits) {
            return Err(format!(
                "the name of a listener must be 1 to {NAME_BYTES_MAX} small letters, digits or dashes"
            ));
        }
        if !seen.insert(name) {
            return Err(format!("two listeners have the name {name}"));
        }
        if seen.len() > LISTENERS_MAX {
            return Err(format!("a node may have at most {LISTENERS_MAX} listeners with a name"));
        }
    }
    Ok(())
}
