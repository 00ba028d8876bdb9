//! Rules for consumer groups that nodes and clients share.

use crate::invalid::Invalid;

/// The internal topic for committed offsets. The leaders of its partitions coordinate the groups.
pub const OFFSETS_TOPIC: &str = "__offsets";
/// The name under which Kafka clients read that topic, in Kafka's format.
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// Names that start with this prefix are reserved for further internal topics.
const RESERVED_PREFIX: &str = "__plimsoll";
/// The internal topics of Apache Kafka. Its tools would misread a user's topic with such a name.
const INTERNAL_IN_KAFKA: [&str; 4] =
    [CONSUMER_OFFSETS, "__transaction_state", "__share_group_state", "__cluster_metadata"];
/// Longest name of a group in bytes, as in Kafka's protocol.
pub const GROUP_BYTES_MAX: usize = 32_767;
/// Time for which a group without members and offsets is still shown, as in Apache Kafka.
pub const EMPTY_SHOWN_MS: u64 = 600_000;
/// Longest text that a consumer can keep with an offset, in bytes.
pub const METADATA_BYTES_MAX: usize = 4096;

/// True if the name of a topic is reserved for the system.
pub fn is_internal(topic: &str) -> bool {
    topic == OFFSETS_TOPIC || topic.starts_with(RESERVED_PREFIX) || INTERNAL_IN_KAFKA.contains(&topic)
}

/// The name under which Kafka clients see a topic, if they do.
pub fn kafka_name(topic: &str) -> Option<&str> {
    if topic == OFFSETS_TOPIC { Some(CONSUMER_OFFSETS) } else { (!is_internal(topic)).then_some(topic) }
}

/// The reverse of [`kafka_name`].
pub fn stored_name(topic: &str) -> &str {
    if topic == CONSUMER_OFFSETS { OFFSETS_TOPIC } else { topic }
}

/// Returns the partition of [`OFFSETS_TOPIC`] that is responsible for a group. `partitions` is the number of
/// its partitions. Computed with FNV-1a over the name.
pub fn coordinator_partition(group: &str, partitions: u32) -> u32 {
    let hash =
        group.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    hash % partitions.max(1)
}

/// Checks the name of a group: 1 to 32,767 bytes without control characters.
///
/// # Errors
/// [`Invalid`] names the violated rule.
pub fn check_name(group: &str) -> Result<(), Invalid> {
    if group.is_empty() {
        return Err(Invalid::new("group name", "is empty"));
    }
    if group.len() > GROUP_BYTES_MAX {
        return Err(Invalid::new("group name", "is longer than 32767 bytes"));
    }
    if group.chars().any(char::is_control) {
        return Err(Invalid::new("group name", "has a control character"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_spread_and_stay() {
        // Reference values of 32-bit FNV-1a. Another result would move every group to another coordinator.
        assert_eq!(coordinator_partition("", u32::MAX), 0x811c_9dc5);
        assert_eq!(coordinator_partition("a", u32::MAX), 0xe40c_292c);
        assert_eq!(coordinator_partition("foobar", u32::MAX), 0xbf9c_f968);
        assert_eq!(coordinator_partition("any", 0), 0);
        let mut groups = [0; 4];
        for n in 0..1000 {
            let partition = coordinator_partition(&format!("group-{n}"), 4);
            groups[usize::try_from(partition).expect("below 4")] += 1;
        }
        assert!(groups.iter().all(|groups| *groups > 150), "{groups:?}");
    }

    #[test]
    fn names_keep_to_the_rules() {
        for good in ["g", "a group", "gr\u{fc}n", &"x".repeat(32_767)] {
            assert!(check_name(good).is_ok(), "{good}");
        }
        for bad in ["", "a\nb", "a\0", &"x".repeat(32_768)] {
            assert!(check_name(bad).is_err(), "{bad:?}");
        }
    }
}
