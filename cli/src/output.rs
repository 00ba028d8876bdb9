//! Printing: tables for people, versioned JSON and YAML for programs. A closed pipe is no error.

use std::borrow::Cow;
use std::io::{self, IsTerminal as _, Write};
use std::os::fd::AsFd as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::ValueEnum;
use plimsoll_host::config::Span;
use plimsoll_proto::access::changes_direction;
use serde::Serialize;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use unicode_width::UnicodeWidthStr as _;

use crate::exit::{Code, Failure, Outcome};
use crate::yaml;

/// Version of every printed document. It is raised when a field is removed or changes its meaning.
const DOCUMENT_VERSION: u32 = 1;

/// Output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// For people
    #[default]
    Table,
    /// For people, with more columns
    Wide,
    /// For programs; has a field `version`
    Json,
    /// The same document as YAML
    Yaml,
}

/// `-o`, on every command that prints data.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct OutputArgs {
    /// Output format
    #[arg(short = 'o', long = "output", value_enum, default_value_t, env = "PLIMSOLL_OUTPUT")]
    pub(crate) output: Format,
}

/// `-o` and `--watch`, on every command that only shows something.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    /// Repeats the output every 2s, or at the interval of --watch=TIME
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "2s")]
    pub(crate) watch: Option<Span>,
}

impl From<ShowArgs> for OutputArgs {
    fn from(show: ShowArgs) -> Self {
        show.output
    }
}

impl OutputArgs {
    /// Returns whether the output is for people, not for programs.
    pub(crate) fn for_people(self) -> bool {
        matches!(self.output, Format::Table | Format::Wide)
    }
}

/// A document with its field `version`.
#[derive(Serialize)]
pub(crate) struct Versioned<'a, T> {
    version: u32,
    #[serde(flatten)]
    document: &'a T,
}

impl<'a, T> Versioned<'a, T> {
    pub(crate) fn of(document: &'a T) -> Self {
        Self { version: DOCUMENT_VERSION, document }
    }
}

/// Prints a document as JSON, as YAML, or as the table that `table` builds.
pub(crate) fn print<T: Serialize>(
    args: impl Into<OutputArgs>,
    document: &T,
    table: impl FnOnce(&T) -> String,
) -> Outcome {
    print_wide(args, document, |document, _| table(document))
}

/// As [`print`], for tables that have more columns with `-o wide`.
pub(crate) fn print_wide<T: Serialize>(
    args: impl Into<OutputArgs>,
    document: &T,
    table: impl FnOnce(&T, bool) -> String,
) -> Outcome {
    let format = args.into().output;
    let text = match format {
        Format::Table | Format::Wide => table(document, format == Format::Wide),
        Format::Json => {
            let versioned = Versioned::of(document);
            serde_json::to_string_pretty(&versioned).map_err(unprintable)? + "\n"
        }
        Format::Yaml => {
            let versioned = Versioned::of(document);
            yaml::document(&serde_json::to_value(&versioned).map_err(unprintable)?)
        }
    };
    write_document(&text)
}

/// Writes a document that this program formatted, and flushes. The document may contain text of others.
pub(crate) fn write_document(text: &str) -> Outcome {
    let text = if on_terminal() { shown_document(text) } else { text.into() };
    write_out(text.as_bytes())
}

/// Formats one document of a stream: one line of JSON, or one YAML document.
pub(crate) fn one_line<T: Serialize>(format: Format, document: &T) -> Result<String, Failure> {
    let versioned = Versioned::of(document);
    let text = match format {
        Format::Yaml => yaml::document(&serde_json::to_value(&versioned).map_err(unprintable)?),
        Format::Table | Format::Wide | Format::Json => {
            serde_json::to_string(&versioned).map_err(unprintable)? + "\n"
        }
    };
    Ok(if on_terminal() { shown_document(&text).into_owned() } else { text })
}

fn unprintable(error: serde_json::Error) -> Failure {
    Failure::new(Code::Failed, format!("the answer cannot be printed: {error}"))
}

/// Returns whether standard output is a terminal. Text of others, such as a rack name or a record, must not
/// control the user's terminal, so it is escaped there. In a pipe it stays as it is.
pub(crate) fn on_terminal() -> bool {
    static TERMINAL: OnceLock<bool> = OnceLock::new();
    *TERMINAL.get_or_init(|| io::stdout().is_terminal())
}

/// True for control characters, and for those that would reorder the rest of a line.
fn steers_terminal(letter: char) -> bool {
    letter.is_control() || changes_direction(letter)
}

/// Escapes text of others so that it fits on one line. Control characters, except tabs, look as in source
/// code.
pub(crate) fn shown_text(text: &str) -> Cow<'_, str> {
    if !text.contains(|letter: char| steers_terminal(letter) && letter != '\t') {
        return text.into();
    }
    let mut shown = String::with_capacity(text.len() + 8);
    text.chars().for_each(|letter| push_shown(letter, &mut shown));
    shown.into()
}

/// Text of others within a line of this program. On a terminal it is escaped as by [`shown_text`].
pub(crate) fn one_cell(text: &str) -> Cow<'_, str> {
    if on_terminal() { shown_text(text) } else { text.into() }
}

/// As [`shown_text`], for bytes that may not be text. Invalid bytes are written as `\xFF`.
pub(crate) fn shown_bytes(bytes: &[u8]) -> Cow<'_, [u8]> {
    if let Ok(text) = std::str::from_utf8(bytes) {
        return match shown_text(text) {
            Cow::Borrowed(text) => text.as_bytes().into(),
            Cow::Owned(text) => text.into_bytes().into(),
        };
    }
    let mut shown = String::with_capacity(bytes.len() * 2);
    for chunk in bytes.utf8_chunks() {
        chunk.valid().chars().for_each(|letter| push_shown(letter, &mut shown));
        chunk.invalid().iter().for_each(|byte| shown.push_str(&format!("\\x{byte:02x}")));
    }
    shown.into_bytes().into()
}

fn push_shown(letter: char, shown: &mut String) {
    match letter {
        '\t' => shown.push(letter),
        '\n' => shown.push_str("\\n"),
        '\r' => shown.push_str("\\r"),
        '\0'..='\u{1f}' => shown.push_str(&format!("\\x{:02x}", u32::from(letter))),
        // Escaped as in JSON and YAML, whose writers leave these characters as they are.
        _ if steers_terminal(letter) => shown.push_str(&format!("\\u{:04x}", u32::from(letter))),
        letter => shown.push(letter),
    }
}

/// Escapes text of others in a document that this program formatted. Line ends and colours of [`paint`] stay.
/// JSON and YAML keep their meaning.
pub(crate) fn shown_document(text: &str) -> Cow<'_, str> {
    let colour = |letter| COLOURS.iter().find(|(mark, _)| *mark == letter).map(|(_, colour)| *colour);
    let kept = |letter: char| !steers_terminal(letter) && colour(letter).is_none() || "\t\n".contains(letter);
    if text.chars().all(kept) {
        return text.into();
    }
    let mut shown = String::with_capacity(text.len() + 8);
    for letter in text.chars() {
        match colour(letter) {
            Some(colour) => shown.push_str(colour),
            None if letter == '\n' => shown.push('\n'),
            None => push_shown(letter, &mut shown),
        }
    }
    shown.into()
}

/// Ends when the reader of standard output is gone. So a command that waits for something to print does not
/// wait for ever behind `| head -1`. Never ends if the output is no pipe, such as a file.
pub(crate) async fn reader_gone() {
    let Ok(out) = io::stdout().as_fd().try_clone_to_owned() else { return std::future::pending().await };
    // This only checks the state of the other end. It writes nothing and changes no mode.
    //
    // SAFETY: an owned descriptor stays open, and the same, as long as it lives.
    let registered = unsafe { AsyncFd::register_with_interest(out, Interest::WRITABLE) };
    let Ok(out) = registered else { return std::future::pending().await };
    loop {
        match out.ready(Interest::WRITABLE).await {
            Ok(ready) if ready.ready().is_write_closed() => return,
            Ok(mut ready) => ready.clear_ready(),
            Err(_) => return std::future::pending().await,
        }
    }
}

/// Writes to standard output and flushes.
pub(crate) fn write_out(bytes: &[u8]) -> Outcome {
    let mut out = io::stdout().lock();
    quiet_pipe(out.write_all(bytes).and_then(|()| out.flush()))
}

/// If the reader has closed standard output, ends without a message, as other tools do.
pub(crate) fn quiet_pipe<T>(result: io::Result<T>) -> Result<T, Failure> {
    result.map_err(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => Failure { code: 0, message: String::new() },
        _ => Failure::new(Code::Failed, format!("standard output: {error}")),
    })
}

/// True while standard error shows a progress line, which the next message must erase.
static PROGRESS: AtomicBool = AtomicBool::new(false);

/// Moves to the start of the line and erases it (ECMA-48).
const LINE_EMPTY: &str = "\r\x1b[K";

/// Prints a message on standard error. Ignores errors, such as a closed standard error.
pub(crate) fn say(text: impl AsRef<str>) {
    let mut err = io::stderr().lock();
    let before = if PROGRESS.swap(false, Ordering::Relaxed) { LINE_EMPTY } else { "" };
    let text = if err.is_terminal() { shown_document(text.as_ref()) } else { text.as_ref().into() };
    drop(writeln!(err, "{before}{text}"));
}

/// Prints warnings on standard error.
pub(crate) fn warn(warnings: Vec<String>) {
    warnings.iter().for_each(|warning| say(format!("plimsoll: {warning}")));
}

/// Replaces the progress line on standard error, which must be a terminal.
pub(crate) fn progress(text: &str) {
    PROGRESS.store(true, Ordering::Relaxed);
    drop(write!(io::stderr().lock(), "{LINE_EMPTY}{text}"));
}

/// Erases the progress line.
pub(crate) fn progress_done() {
    if PROGRESS.swap(false, Ordering::Relaxed) {
        drop(write!(io::stderr().lock(), "{LINE_EMPTY}"));
    }
}

/// Colours of important words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Colour {
    Green,
    Yellow,
    Red,
}

/// Colours the text, if standard output is a terminal with colours and NO_COLOR is not set
/// (<https://no-color.org>). Print it as part of a document, with [`print`] or [`write_document`], and
/// outside of tables.
pub(crate) fn paint(colour: Colour, text: &str) -> String {
    let set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    if set("NO_COLOR") || dumb || !on_terminal() {
        return text.to_owned();
    }
    let [(plain, _), (green, _), (yellow, _), (red, _)] = COLOURS;
    let colour = match colour {
        Colour::Green => green,
        Colour::Yellow => yellow,
        Colour::Red => red,
    };
    format!("{colour}{text}{plain}")
}

/// No colour, green, yellow and red (ECMA-48). Until the text is written, a character stands for each of
/// them. Unicode reserves these characters for use within a program. So an escape sequence in a text can't be
/// mistaken for a colour.
const COLOURS: [(char, &str); 4] =
    [('\u{fdd0}', "\x1b[0m"), ('\u{fdd1}', "\x1b[32m"), ('\u{fdd2}', "\x1b[33m"), ('\u{fdd3}', "\x1b[31m")];

/// Formats a table. Each column is as wide as its widest cell, and two spaces separate columns. On a terminal
/// every cell is escaped to stay on one line.
pub(crate) fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    if !on_terminal() {
        return columns(header, rows);
    }
    let cells = |row: &Vec<String>| row.iter().map(|cell| one_cell(cell).into_owned()).collect();
    columns(header, &rows.iter().map(cells).collect::<Vec<_>>())
}

fn columns(header: &[&str], rows: &[Vec<String>]) -> String {
    let mut widths: Vec<usize> = header.iter().map(|cell| cell.width()).collect();
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.width());
        }
    }
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let padded: Vec<String> = cells
            .zip(&widths)
            .map(|(cell, width)| cell.to_owned() + &" ".repeat(width - cell.width()))
            .collect();
        padded.join("  ").trim_end().to_owned() + "\n"
    };
    let mut text = line(&mut header.iter().copied());
    for row in rows {
        text.push_str(&line(&mut row.iter().map(String::as_str)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [vec!["a".to_owned(), "long cell".to_owned()], vec!["wide".to_owned(), "x".to_owned()]];
        assert_eq!(table(&["id", "what"], &rows), "id    what\na     long cell\nwide  x\n");
    }

    #[test]
    fn a_wide_character_takes_two_columns_and_an_accent_none() {
        let rows = ["東京", "e\u{301}"].map(|name| vec![name.to_owned(), "x".to_owned()]);
        assert_eq!(columns(&["id", "what"], &rows), "id    what\n東京  x\ne\u{301}     x\n");
    }

    #[test]
    fn texts_of_others_steer_no_terminal() {
        for (text, shown) in [
            ("rack \u{fc}\t1", "rack \u{fc}\t1"),
            ("a\u{1b}[31mb\nc\r", r"a\x1b[31mb\nc\r"),
            ("\u{7f}\u{9b}2J\u{85}", r"\u007f\u009b2J\u0085"),
            ("\u{5d0}\u{202e}a\u{2066}\u{61c}", "\u{5d0}\\u202ea\\u2066\\u061c"),
        ] {
            assert_eq!((shown_text(text), &*shown_bytes(text.as_bytes())), (shown.into(), shown.as_bytes()));
        }
        assert_eq!(&*shown_bytes(b"a\x9b\xc3\x28\n"), br"a\x9b\xc3(\n");
        assert_eq!(shown_document("a\nb\n"), "a\nb\n");
        assert_eq!(shown_document("a\u{202e}b\n"), "a\\u202eb\n");
        let (green, plain) = (COLOURS[1].0, COLOURS[0].0);
        let document = format!("{green}OK{plain}\n\u{1b}[32mOK\n");
        assert_eq!(shown_document(&document), "\u{1b}[32mOK\u{1b}[0m\n\\x1b[32mOK\n");
    }

    #[test]
    fn documents_are_versioned() {
        #[derive(Serialize)]
        struct Document {
            topics: u32,
        }
        let versioned = Versioned::of(&Document { topics: 3 });
        assert_eq!(serde_json::to_string(&versioned).expect("plain data"), r#"{"version":1,"topics":3}"#);
        let line = |format| one_line(format, &Document { topics: 3 }).map_err(|failure| failure.message);
        assert_eq!(line(Format::Json), Ok("{\"version\":1,\"topics\":3}\n".to_owned()));
        let yaml = line(Format::Yaml).expect("plain data");
        assert!(yaml.starts_with("---\n") && yaml.contains("version: 1\n"), "{yaml}");
    }
}
