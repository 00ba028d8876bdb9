//! Reads passwords: from a file, from a pipe, or typed twice on a terminal that does not show them. Never from the
//! command line, which every user of the machine can see.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;

use plimsoll_host::config::Secret;
use plimsoll_host::text;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, BufReader};

use crate::exit::{Code, Failure};
use crate::interrupts::Interrupts;

/// Much longer than any password that a cluster accepts.
const BYTES_MAX: u64 = 4096;

/// Returns the first line of a file.
///
/// # Errors
/// The file can't be read, or its first line is not text.
pub(crate) fn from_file(path: &Path) -> Result<Secret, Failure> {
    first_line(text::read(path))
        .map_err(|why| Failure::new(Code::Failed, format!("password file {}: {why}", path.display())))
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

async fn line(input: &mut (impl AsyncBufRead + Send + Unpin)) -> Result<Secret, Failure> {
    let mut bytes = Vec::new();
    text::in_utf8(input.take(BYTES_MAX)).await?.read_until(b'\n', &mut bytes).await?;
    first_line(text::of_file(&bytes)).map_err(|why| Failure::new(Code::Failed, why))
}

fn first_line(text: io::Result<String>) -> Result<Secret, String> {
    match text {
        Ok(text) => Ok(Secret::new(text.lines().next().unwrap_or_default())),
        // The bytes themselves are secret, so the message does not show them.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Err("the password is not text in UTF-8".to_owned())
        }
        Err(error) => Err(error.to_string()),
    }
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
        for (text, password) in [
            ("a b\n", "a b"),
            ("a b", "a b"),
            ("a\r\nb\n", "a"),
            ("", ""),
            ("\n\n", ""),
            ("\na", ""),
            ("\u{feff}a\r\n", "a"),
        ] {
            assert_eq!(
                line(&mut text.as_bytes()).await.map_err(|failure| failure.message),
                Ok(Secret::new(password))
            );
            assert_eq!(first_line(text::of_file(text.as_bytes())), Ok(Secret::new(password)));
        }
        let mut two = &b"one\ntwo\n"[..];
        let read = (line(&mut two).await.ok(), line(&mut two).await.ok());
        assert_eq!(read, (Some(Secret::new("one")), Some(Secret::new("two"))));
        assert!(first_line(text::of_file(&[0xff])).is_err_and(|why| !why.to_lowercase().contains("ff")));
        assert_eq!(line(&mut &b"\xff\xfea\0\r\0\n\0"[..]).await.ok(), Some(Secret::new("a")));
    }
}
