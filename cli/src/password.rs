//! Reads passwords: from a file, from a pipe, or typed twice on a terminal that does not show them. Never from the
//! command line, which every user of the machine can see.

use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::path::Path;

use plimsoll_host::config::Secret;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, BufReader};

use crate::exit::{Code, Failure};
use crate::files;
use crate::interrupts::Interrupts;

/// Much longer than any password that a cluster accepts.
const BYTES_MAX: u64 = 4096;

/// Returns the first line of a file.
///
/// # Errors
/// The file can't be read, or its first line is not text.
pub(crate) fn from_file(path: &Path) -> Result<Secret, Failure> {
    let wrong = |why: io::Error| Failure::new(Code::Failed, format!("{}: {why}", path.display()));
    let mut bytes = Vec::new();
    files::open(path).map_err(wrong)?.take(BYTES_MAX).read_to_end(&mut bytes).map_err(wrong)?;
    first_line(bytes)
}

/// Returns the first line of standard input. At a terminal the user types the password twice.
///
/// # Errors
/// The two differ, or a signal came.
pub(crate) async fn from_input() -> Result<Secret, Failure> {
    let mut input = BufReader::new(tokio::io::stdin());
    if !io::stdin().is_terminal() {
        return line(&mut input).await;
    }
    let mut interrupts = Interrupts::listen()?;
    let _silent = Silent::new()?;
    let twice = async {
        ask("password: ");
        let first = line(&mut input).await?;
        ask("the same again: ");
        let second = line(&mut input).await?;
        if first == second { Ok(first) } else { Err(Failure::new(Code::Failed, "the two passwords differ")) }
    };
    match interrupts.unless(twice).await {
        Some(password) => password,
        None => Err(interrupts.ended("no password was read")),
    }
}

fn ask(text: &str) {
    let mut err = io::stderr().lock();
    // Without this text the terminal still waits for the password.
    drop(write!(err, "{text}").and_then(|()| err.flush()));
}

async fn line(input: &mut (impl AsyncBufRead + Unpin)) -> Result<Secret, Failure> {
    let mut bytes = Vec::new();
    input.take(BYTES_MAX).read_until(b'\n', &mut bytes).await?;
    first_line(bytes)
}

fn first_line(mut bytes: Vec<u8>) -> Result<Secret, Failure> {
    if let Some(end) = bytes.iter().position(|byte| *byte == b'\n') {
        bytes.truncate(end);
    }
    if bytes.ends_with(b"\r") {
        bytes.pop();
    }
    // The bytes themselves are secret, so the message does not show them.
    String::from_utf8(bytes)
        .map(Secret::new)
        .map_err(|_| Failure::new(Code::Failed, "the password is not text in UTF-8"))
}

/// A terminal that does not show typed text. It shows it again when this is dropped.
struct Silent {
    before: Termios,
}

impl Silent {
    fn new() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        // The end of the line is shown, so that the next text begins on a new one.
        silent.local_modes.insert(LocalModes::ECHONL);
        tcsetattr(io::stdin(), OptionalActions::Flush, &silent)?;
        Ok(Self { before })
    }
}

impl Drop for Silent {
    fn drop(&mut self) {
        // An error means that the terminal is gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Flush, &self.before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_password_is_a_line_without_its_end() {
        for (text, password) in [("a b\n", "a b"), ("a b", "a b"), ("a\r\nb\n", "a"), ("", ""), ("\n\n", "")]
        {
            assert_eq!(
                line(&mut text.as_bytes()).await.map_err(|failure| failure.message),
                Ok(Secret::new(password))
            );
            assert_eq!(first_line(text.into()).map_err(|failure| failure.message), Ok(Secret::new(password)));
        }
        let mut two = &b"one\ntwo\n"[..];
        let read = (line(&mut two).await.ok(), line(&mut two).await.ok());
        assert_eq!(read, (Some(Secret::new("one")), Some(Secret::new("two"))));
        assert!(first_line(vec![0xff]).is_err_and(|failure| !failure.message.contains("ff")));
    }
}
