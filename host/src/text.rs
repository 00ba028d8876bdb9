//! Reads text files as people and their programs save them: UTF-8, or UTF-16 with a byte-order mark. Other
//! encodings have no mark, so they are not guessed. The error names the place and the remedy.

use std::borrow::Cow;
use std::io::{self, Read as _};
use std::path::Path;
use std::pin::Pin;

use bytes::Bytes;
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use futures::{StreamExt as _, stream};
use plimsoll_proto::numbers::saturate;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};
use tokio_util::io::{ReaderStream, StreamReader};

/// No file of settings, keys or certificates is larger.
const FILE_BYTES_MAX: u64 = 4 << 20;
const DAMAGED: &str = "damaged UTF-16: the file was cut off, or has half of a surrogate pair";

/// Reads a file that people write, with `\n` as its only line end. Blocks.
///
/// # Errors
/// The error of the system. `InvalidData` if the file is not text or is too large; the message names the first wrong byte.
pub fn read(path: &Path) -> io::Result<String> {
    of_file(&bytes_of(path)?)
}

/// As [`read`], for certificates and keys. The comments between them may have any encoding.
///
/// # Errors
/// The error of the system.
pub fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    bytes_of(path).map(pem_of)
}

/// As [`read_pem`], for bytes that are read already.
pub(crate) fn pem_of(bytes: Vec<u8>) -> Vec<u8> {
    // Files that were joined have a mark at the beginning of each part.
    of_file(&bytes).map_or(bytes, |text| text.replace('\u{feff}', "").into_bytes())
}

/// Reads a small file of any content, such as a key store. Blocks.
///
/// # Errors
/// The error of the system. `InvalidData` if the file is too large.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let too_large = || io::Error::new(io::ErrorKind::InvalidData, "the file is larger than 4MiB");
    Some(bytes_of(path)?).filter(|bytes| bytes.len() as u64 <= FILE_BYTES_MAX).ok_or_else(too_large)
}

fn bytes_of(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    #[expect(clippy::disallowed_methods, reason = "a file that somebody names; not a data directory")]
    std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// As [`read`], for bytes that are read already.
///
/// # Errors
/// As [`read`].
pub fn of_file(bytes: &[u8]) -> io::Result<String> {
    let invalid = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(invalid("the file is larger than 4MiB".to_owned()));
    }
    let text = decode(bytes).map_err(|wrong| invalid(wrong.to_string()))?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Removes the byte-order mark of a stream, and converts UTF-16 to UTF-8. Other bytes pass unchanged, whether they are text or not.
///
/// # Errors
/// The error of `input`. A later read fails with `InvalidData` at the place where UTF-16 is damaged.
pub async fn in_utf8<'a>(
    mut input: impl AsyncBufRead + Send + Unpin + 'a,
) -> io::Result<Pin<Box<dyn AsyncBufRead + Send + 'a>>> {
    // A first line that is shorter than a mark must not wait for the second.
    let mut beginning = Vec::new();
    if (&mut input).take(3).read_until(b'\n', &mut beginning).await? == 0 {
        return Ok(Box::pin(tokio::io::empty()));
    }
    let (encoding, mark) = Encoding::for_bom(&beginning).unwrap_or((UTF_8, 0));
    let input = tokio::io::AsyncReadExt::chain(io::Cursor::new(beginning.split_off(mark)), input);
    if encoding == UTF_8 {
        return Ok(Box::pin(input));
    }
    let mut decoder = encoding.new_decoder_without_bom_handling();
    let chunks_and_end = ReaderStream::new(input).chain(stream::iter([Ok(Bytes::new())]));
    let texts = chunks_and_end.flat_map(move |chunk| {
        stream::iter(match chunk.map(|bytes| convert(&mut decoder, &bytes, bytes.is_empty())) {
            Ok(Ok(text)) => vec![Ok(Bytes::from(text))],
            Ok(Err(good)) => vec![Ok(good.into()), Err(io::Error::new(io::ErrorKind::InvalidData, DAMAGED))],
            Err(error) => vec![Err(error)],
        })
    });
    Ok(Box::pin(StreamReader::new(texts)))
}

/// The error has the text before the damage.
fn convert(decoder: &mut Decoder, bytes: &[u8], is_last: bool) -> Result<String, String> {
    let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(room.unwrap_or_default());
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, is_last);
    if result == DecoderResult::InputEmpty { Ok(text) } else { Err(text) }
}

/// Decodes a whole file, without its byte-order mark.
fn decode(file: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (encoding, mark) = Encoding::for_bom(file).unwrap_or((UTF_8, 0));
    if encoding == UTF_8 {
        return utf8(&file[mark..]).map(Cow::Borrowed);
    }
    let text = convert(&mut encoding.new_decoder(), file, true);
    text.map(Cow::Owned).map_err(|good| NotText::after(good.as_bytes(), DAMAGED.to_owned()))
}

/// Checks that bytes are text in UTF-8.
///
/// # Errors
/// [`NotText`] with the first wrong byte.
pub fn utf8(bytes: &[u8]) -> Result<&str, NotText> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let (good, bad) = bytes.split_at(error.valid_up_to());
        let remedy =
            "save it as UTF-8, or convert it: `iconv -f WINDOWS-1252 -t UTF-8`, if that is its encoding";
        NotText::after(good, format!("0x{:02X} is not UTF-8; {remedy}", bad[0]))
    })?;
    let Some(zero) = text.find('\0') else { return Ok(text) };
    let why = "0x00 does not occur in text, except in UTF-16 without a byte-order mark; \
               convert it with `iconv -f UTF-16LE -t UTF-8`";
    Err(NotText::after(&bytes[..zero], why.to_owned()))
}

/// Bytes that are not valid text in the expected encoding.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, byte {byte}: {why}")]
pub struct NotText {
    /// Line number, from 1.
    pub line: u64,
    /// Byte within the line, from 1, counted in UTF-8.
    pub byte: u64,
    /// The cause and the remedy.
    pub why: String,
}

impl NotText {
    fn after(good: &[u8], why: String) -> Self {
        let line = good.iter().filter(|byte| **byte == b'\n').count() + 1;
        let byte = good.iter().rev().take_while(|byte| **byte != b'\n').count() + 1;
        Self { line: saturate(line), byte: saturate(byte), why }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_a_mark_is_read_by_it() {
        let text = "Zürich\nä😀";
        let units = || text.encode_utf16();
        let marked = |mark: [u8; 2], bytes: Vec<u8>| [&mark[..], &bytes].concat();
        for file in [
            text.as_bytes().to_vec(),
            ["\u{feff}", text].concat().into_bytes(),
            marked([0xff, 0xfe], units().flat_map(u16::to_le_bytes).collect()),
            marked([0xfe, 0xff], units().flat_map(u16::to_be_bytes).collect()),
        ] {
            assert_eq!(decode(&file).as_deref(), Ok(text), "{file:x?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[tokio::test]
    async fn a_line_of_a_stream_does_not_wait_for_the_next() {
        for sent in [&b"a\n"[..], b"\xef\xbb\xbfa\n", b"\xff\xfea\0\n\0", b"\xfe\xff\0a\0\n"] {
            let (_writer, silent) = tokio::io::duplex(1);
            let open = tokio::io::BufReader::new(tokio::io::AsyncReadExt::chain(sent, silent));
            let line = async { in_utf8(open).await?.lines().next_line().await };
            let line = futures::FutureExt::now_or_never(line).expect("no wait");
            assert_eq!(line.expect("text").as_deref(), Some("a"), "{sent:x?}");
        }
    }

    #[test]
    fn what_has_none_is_named_with_its_place_and_the_remedy() {
        for (file, line, byte, told) in [
            (&b"a\nZ\xfcrich"[..], 2, 2, "0xFC is not UTF-8"),
            (b"\xfc", 1, 1, "iconv -f WINDOWS-1252 -t UTF-8"),
            (b"a\0b\0", 1, 2, "UTF-16 without a byte-order mark"),
            (b"\xff\xfea\0b", 1, 2, "cut off"),
            (b"\xff\xfea\0\n\0\x00\xd8a\0", 2, 1, "surrogate"),
        ] {
            let wrong = decode(file).expect_err("no text");
            assert_eq!((wrong.line, wrong.byte), (line, byte), "{wrong}");
            assert!(wrong.to_string().contains(told), "{wrong}");
        }
    }
}
