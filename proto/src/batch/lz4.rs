//! Decompresses usual LZ4 frames into a buffer that is used again.
//!
//! The frame decoder of `lz4_flex` allocates and zeroes the largest block that a frame announces, often 4 MiB, and copies
//! its output twice. That costs more than the decompression of a batch. This module makes the same checks, and leaves
//! every other frame and every error to that decoder. Source: `lz4_Frame_format.md` of LZ4, version 1.6.

use std::sync::Mutex;

use twox_hash::XxHash32;

use crate::locks::IgnorePoison as _;

const MAGIC: u32 = 0x184D_2204;
/// Version 1 with independent blocks, and the flags that such a frame may add.
const USUAL: u8 = 0b0110_0000;
const BLOCK_CHECKSUMS: u8 = 0b1_0000;
const CONTENT_SIZE: u8 = 0b1000;
const CONTENT_CHECKSUM: u8 = 0b100;
/// This bit in the length of a block means that it is not compressed.
const STORED: u32 = 1 << 31;
/// Twice the default limit of a batch. Only the pages that were used take memory.
const BUFFER_BYTES: usize = 2 << 20;

/// As many buffers as were in use at the same time. One for each thread would take more memory.
static SPARE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

/// Shows the content of a frame to `look`. `None` unless `packed` is exactly one usual frame without a fault, whose
/// content has at most `bytes_max` bytes and fits into the buffer.
pub(super) fn with_content<T>(packed: &[u8], bytes_max: usize, look: impl FnOnce(&[u8]) -> T) -> Option<T> {
    let spare = SPARE.lock().ignore_poison().pop();
    let mut buffer = spare.unwrap_or_else(|| vec![0; BUFFER_BYTES]);
    let bytes = decompress(packed, &mut buffer[..bytes_max.min(BUFFER_BYTES)]);
    let seen = bytes.map(|bytes| look(&buffer[..bytes]));
    SPARE.lock().ignore_poison().push(buffer);
    seen
}

/// Returns the size of the content.
fn decompress(mut rest: &[u8], into: &mut [u8]) -> Option<usize> {
    let header = Header::take(&mut rest)?;
    let mut filled = 0;
    loop {
        let length = take_u32(&mut rest)?;
        if length == 0 {
            break;
        }
        let bytes = usize::try_from(length & !STORED)
            .ok()
            .filter(|bytes| (1..=header.block_bytes_max).contains(bytes))?;
        let block = rest.split_off(..bytes)?;
        if header.has(BLOCK_CHECKSUMS) && take_u32(&mut rest)? != checksum(block) {
            return None;
        }
        let end = into.len().min(filled + header.block_bytes_max);
        let room = &mut into[filled..end];
        filled += if length & STORED == 0 {
            // The other decoder takes a block without content for the end of the frame.
            lz4_flex::block::decompress_into(block, room).ok().filter(|bytes| *bytes > 0)?
        } else {
            room.get_mut(..bytes)?.copy_from_slice(block);
            bytes
        };
    }
    let has_size = header.content_bytes.is_none_or(|bytes| usize::try_from(bytes) == Ok(filled));
    let has_checksum = !header.has(CONTENT_CHECKSUM) || take_u32(&mut rest)? == checksum(&into[..filled]);
    (has_size && has_checksum && rest.is_empty()).then_some(filled)
}

struct Header {
    flags: u8,
    block_bytes_max: usize,
    content_bytes: Option<u64>,
}

impl Header {
    fn take(rest: &mut &[u8]) -> Option<Self> {
        take_u32(rest).filter(|magic| *magic == MAGIC)?;
        let start = *rest;
        let [flags, sizes] = take(rest)?;
        if flags & !(BLOCK_CHECKSUMS | CONTENT_SIZE | CONTENT_CHECKSUM) != USUAL {
            return None;
        }
        let block_bytes_max = match sizes {
            0x40 => 64 << 10,
            0x50 => 256 << 10,
            0x60 => 1 << 20,
            0x70 => 4 << 20,
            _ => return None,
        };
        let content_bytes =
            if flags & CONTENT_SIZE == 0 { None } else { Some(u64::from_le_bytes(take(rest)?)) };
        let [_, expected, ..] = checksum(&start[..start.len() - rest.len()]).to_le_bytes();
        (take(rest)? == [expected]).then_some(Self { flags, block_bytes_max, content_bytes })
    }

    fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

fn take_u32(rest: &mut &[u8]) -> Option<u32> {
    take(rest).map(u32::from_le_bytes)
}

fn checksum(bytes: &[u8]) -> u32 {
    XxHash32::oneshot(0, bytes)
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

    use super::*;

    fn frame(info: FrameInfo, content: &[u8]) -> Vec<u8> {
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(content).unwrap();
        encoder.finish().unwrap()
    }

    /// A frame for each combination of the optional fields.
    fn frames(content: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        (0..8).map(move |fields| {
            let info = FrameInfo::new()
                .block_size(BlockSize::Max64KB)
                .block_checksums(fields & 1 != 0)
                .content_checksum(fields & 2 != 0)
                .content_size((fields & 4 != 0).then_some(content.len() as u64));
            frame(info, content)
        })
    }

    fn ours(packed: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
        with_content(packed, bytes_max, <[u8]>::to_vec)
    }

    fn text(bytes: usize) -> Vec<u8> {
        (0..).flat_map(|number: u32| format!("item {};", number % 7).into_bytes()).take(bytes).collect()
    }

    fn noise(bytes: usize) -> Vec<u8> {
        (0..).flat_map(|number: u32| checksum(&number.to_le_bytes()).to_le_bytes()).take(bytes).collect()
    }

    #[test]
    fn usual_frames_are_read_up_to_the_limit() {
        for content in [text(1), text(200_000), noise(70_000), [noise(70_000), text(70_000)].concat()] {
            for packed in frames(&content) {
                assert!(ours(&packed, content.len()).is_some_and(|found| found == content));
                assert!(ours(&packed, content.len() - 1).is_none());
            }
        }
    }

    #[test]
    fn other_frames_are_left_to_the_other_decoder() {
        let usual = frame(FrameInfo::new(), &text(100));
        let linked = frame(FrameInfo::new().block_mode(BlockMode::Linked), &text(100));
        let large = frame(FrameInfo::new(), &text(BUFFER_BYTES + 1));
        for packed in [linked, large, usual.repeat(2), usual[..usual.len() - 4].to_vec()] {
            assert!(ours(&packed, usize::MAX).is_none());
        }
    }

    #[test]
    fn a_changed_frame_passes_only_if_the_other_decoder_finds_the_same_content() {
        for packed in frames(&text(120)).chain(frames(&noise(20))) {
            for (at, bit) in (0..packed.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
                let mut changed = packed.clone();
                changed[at] ^= 1 << bit;
                // An earlier content must not show through.
                ours(&frame(FrameInfo::new(), &[0xAA; 300]), usize::MAX).unwrap();
                let Some(found) = ours(&changed, usize::MAX) else { continue };
                let mut expected = Vec::new();
                FrameDecoder::new(&changed[..]).read_to_end(&mut expected).unwrap();
                assert_eq!(found, expected, "bit {bit} of byte {at} in {packed:?}");
            }
        }
    }
}
