//! As much of a browser as tests of the console need: plain HTTP, one cookie, and forms.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_host::process::Server;

use super::{WAIT_MAX, block_on};

pub(crate) struct Browser {
    pub(crate) address: String,
    pub(crate) cookie: String,
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

/// Repeats `look` until it gives something. Its error is the message if it never does.
pub(crate) fn eventually<T>(mut look: impl FnMut() -> Result<T, String>) -> T {
    let clock = Host::real().clock;
    loop {
        match look() {
            Ok(found) => return found,
            Err(why) => assert!(clock.now() < WAIT_MAX, "{why}"),
        }
        block_on(async { clock.sleep(Duration::from_millis(50)).await });
    }
}

impl Browser {
    pub(crate) fn at(url: &str) -> Self {
        Self { address: url.strip_prefix("http://").unwrap().to_owned(), cookie: String::new() }
    }

    /// Finds the address of the console in the output of a process.
    pub(crate) fn of(server: &Server) -> Self {
        eventually(|| {
            let log = server.last_lines(1000);
            let line =
                log.lines().find(|line| line.contains("console is at ") || line.starts_with("console: "));
            line.and_then(|line| line.rsplit(' ').next()).map(Self::at).ok_or(log.clone())
        })
    }

    /// `headers` has a line for each, without the last line end.
    pub(crate) fn request(&self, line: &str, headers: &str, body: &str) -> Reply {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        let (cookie, length) = (&self.cookie, body.len());
        let request = format!(
            "{line} HTTP/1.1\r\n{headers}\r\nCookie: {cookie}\r\nConnection: close\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut reply = Vec::new();
        stream.read_to_end(&mut reply).unwrap();
        let reply = String::from_utf8_lossy(&reply);
        let (head, body) = reply.split_once("\r\n\r\n").unwrap();
        Reply { status: head[9..12].parse().unwrap(), head: head.to_owned(), body: body.to_owned() }
    }

    pub(crate) fn get(&self, path: &str) -> Reply {
        self.request(&format!("GET {path}"), &format!("Host: {}", self.address), "")
    }

    pub(crate) fn post(&self, path: &str, form: &str) -> Reply {
        self.request(&format!("POST {path}"), &format!("Host: {0}\r\nOrigin: http://{0}", self.address), form)
    }

    /// Posts a form, and gets the page to which the answer leads.
    pub(crate) fn submit(&self, path: &str, form: &str) -> Reply {
        self.get(&self.post(path, form).has(303, &[]).header("location"))
    }

    /// Waits until a page has these words.
    pub(crate) fn until(&self, path: &str, words: &str) -> Reply {
        eventually(|| match self.get(path) {
            reply if reply.body.contains(words) => Ok(reply),
            reply => Err(format!("{path} lacks {words}: {reply:?}")),
        })
    }
}

impl Reply {
    /// The text of the body between `before` and the next `after`.
    pub(crate) fn between(&self, before: &str, after: char) -> String {
        let (_, rest) = self.body.rsplit_once(before).unwrap_or_else(|| panic!("no {before}: {self:?}"));
        rest.split(after).next().unwrap().replace("&amp;", "&")
    }

    /// The value of the first header with this name.
    pub(crate) fn header(&self, name: &str) -> String {
        let value = self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        value.unwrap_or_else(|| panic!("no {name}: {self:?}")).to_owned()
    }

    /// The token of the last form, as a field.
    pub(crate) fn token(&self) -> String {
        format!("token={}", self.between("name=\"token\" value=\"", '"'))
    }

    #[track_caller]
    pub(crate) fn has(&self, status: u16, words: &[&str]) -> &Self {
        assert_eq!(self.status, status, "{self:?}");
        for words in words {
            assert!(self.body.contains(words) || self.head.contains(words), "no {words}: {self:?}");
        }
        self
    }
}
