//! The clients that write a topic, so that a refusal and the console can name them.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1::{TopicWriter, VolumeFacts};

/// A longer name of a user or a client is cut off.
const LETTERS_MAX: usize = 64;
/// Clients that one topic remembers. The last place is the one for which the small clients compete.
const PLACES: usize = VolumeFacts::CLIENTS_MAX + 1;
/// Bytes that were written this long ago count half.
const HALF_LIFE: Duration = Duration::from_secs(60);

/// The user, the client id and the address of one connection, as a line for people.
#[derive(Clone, Debug)]
pub struct ClientName {
    text: Arc<str>,
    hash: u64,
}

impl ClientName {
    fn new(user: &str, client_id: &str, address: Option<SocketAddr>) -> Self {
        let quoted = |what: &str, name: &str| match name {
            "" => format!("no {what}"),
            name => format!("{what} '{}'", name.escape_debug().take(LETTERS_MAX).collect::<String>()),
        };
        let address = address.map(|address| SocketAddr::new(address.ip().to_canonical(), address.port()));
        let address = address.map_or_else(|| "an unknown address".to_owned(), |address| address.to_string());
        let text = format!("{address} ({}, {})", quoted("user", user), quoted("client id", client_id));
        Self { hash: BuildHasherDefault::<DefaultHasher>::new().hash_one(&text), text: text.into() }
    }
}

/// Gives the name of one connection. A client may change its id and its user with each request, but hardly ever does.
#[derive(Debug, Default)]
pub struct ClientNames {
    last: Option<(String, String, ClientName)>,
}

impl ClientNames {
    /// The name for one request. An empty text stands for a missing one.
    pub fn of(&mut self, user: &str, client_id: &str, address: Option<SocketAddr>) -> ClientName {
        let user = beginning(user);
        let client_id = beginning(client_id);
        self.last.take_if(|(last_user, last_id, _)| last_user != user || last_id != client_id);
        let new = || (user.to_owned(), client_id.to_owned(), ClientName::new(user, client_id, address));
        self.last.get_or_insert_with(new).2.clone()
    }
}

fn beginning(text: &str) -> &str {
    if text.len() <= LETTERS_MAX {
        return text;
    }
    text.char_indices().nth(LETTERS_MAX).map_or(text, |(end, _)| &text[..end])
}

#[derive(Debug)]
struct Counted {
    client: ClientName,
    /// The bytes that keep its place. They include those of the clients that had the place before.
    rank_bytes: u64,
    own_bytes: u64,
    wrote_at: Duration,
}

/// The clients that have written most to one topic lately. Any number of them takes the same memory, and one with more than
/// a quarter of the bytes always has a place ("space-saving", Metwally and others, 2005).
#[derive(Debug, Default)]
pub(super) struct TopicClients {
    places: Vec<Counted>,
    halved_at: Duration,
}

impl TopicClients {
    pub(super) fn count(&mut self, client: &ClientName, bytes: u64, now: Duration) {
        self.forget(now);
        if let Some(known) = self.places.iter_mut().find(|known| known.client.hash == client.hash) {
            known.rank_bytes += bytes;
            known.own_bytes += bytes;
            known.wrote_at = now;
            return;
        }
        self.places.sort_by_key(|known| std::cmp::Reverse(known.rank_bytes));
        let ousted = if self.places.len() == PLACES { self.places.pop() } else { None };
        let rank_bytes = ousted.map_or(0, |ousted| ousted.rank_bytes) + bytes;
        self.places.push(Counted { client: client.clone(), rank_bytes, own_bytes: bytes, wrote_at: now });
    }

    fn forget(&mut self, now: Duration) {
        let halvings = now.saturating_sub(self.halved_at).as_secs() / HALF_LIFE.as_secs();
        if halvings == 0 {
            return;
        }
        self.halved_at = now;
        let halvings = halvings.min(u64::from(u64::BITS - 1));
        for known in &mut self.places {
            known.rank_bytes >>= halvings;
            known.own_bytes >>= halvings;
        }
        self.places.retain(|known| known.own_bytes > 0);
    }

    /// Their names, the largest writer first.
    pub(super) fn names(&self) -> Vec<String> {
        self.largest().map(|known| known.client.text.to_string()).collect()
    }

    /// As [`Self::names`], with the time since the last batch of each.
    pub(super) fn writers(&self, now: Duration) -> Vec<TopicWriter> {
        let writer = |known: &Counted| TopicWriter {
            client: known.client.text.to_string(),
            idle_ms: millis(now.saturating_sub(known.wrote_at)),
        };
        self.largest().map(writer).collect()
    }

    fn largest(&self) -> impl Iterator<Item = &Counted> {
        let mut places: Vec<&Counted> = self.places.iter().collect();
        places.sort_by_key(|known| std::cmp::Reverse(known.own_bytes));
        places.into_iter().take(VolumeFacts::CLIENTS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(port: u16) -> ClientName {
        ClientNames::default().of("shop", "app", Some(SocketAddr::from(([127, 0, 0, 1], port))))
    }

    #[test]
    fn the_largest_writer_is_named_among_thousands_and_a_former_one_is_forgotten() {
        let mut clients = TopicClients::default();
        clients.count(&client(1), 1 << 40, Duration::ZERO);
        let later = 60 * HALF_LIFE;
        for port in 10..5000 {
            clients.count(&client(port), 100, later);
            clients.count(&client(2), 50, later);
        }
        let names = clients.names();
        assert_eq!(names[0], "127.0.0.1:2 (user 'shop', client id 'app')");
        assert_eq!(clients.writers(later + HALF_LIFE)[0].idle_ms, 60_000);
        assert_eq!((names.len(), clients.places.len()), (VolumeFacts::CLIENTS_MAX, PLACES));
    }

    #[test]
    fn a_name_is_one_short_line_and_follows_the_requests() {
        let mut names = ClientNames::default();
        let hostile = "\n\u{1b}[2J\u{202e}".to_owned() + &"\u{1f600}".repeat(10_000);
        let text = names.of(&hostile, &hostile, None).text;
        assert!(text.len() <= VolumeFacts::CLIENT_BYTES_MAX, "{}", text.len());
        assert!(!text.contains(['\n', '\u{1b}', '\u{202e}']), "{text}");
        assert_eq!(&*names.of("", "", None).text, "an unknown address (no user, no client id)");
    }
}
