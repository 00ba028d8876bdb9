//! Batches as other encoders write them: valid, and not as ours.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::io::Write as _;

use bytes::{Bytes, BytesMut};
use plimsoll_proto::batch::{
    self, BatchBuilder, BatchError, CheckedBatch, Compression, HEADER_BYTES, Limits, NewRecord, verify,
};

const TIMES: [i64; 3] = [1_700_000_000_000, 1_700_000_009_000, 1_700_000_001_000];

fn plain() -> BytesMut {
    let mut builder = BatchBuilder::new(Compression::None);
    for timestamp_ms in TIMES {
        builder.push(&NewRecord { value: Some(&[7; 1000]), timestamp_ms, ..NewRecord::default() }).unwrap();
    }
    builder.build().unwrap()
}

/// Sets the length and the checksum to what the bytes are.
fn sealed(mut bytes: BytesMut) -> Bytes {
    let length = u32::try_from(bytes.len() - 12).unwrap();
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.freeze()
}

/// The same batch in zstd with such a window, from an encoder that does not know how much will come.
fn zstd(window_log: u32) -> Bytes {
    let plain = plain();
    let mut encoder = zstd::stream::Encoder::new(Vec::new(), 1).unwrap();
    encoder.window_log(window_log).unwrap();
    encoder.write_all(&plain[HEADER_BYTES..]).unwrap();
    let mut bytes = BytesMut::from(&plain[..HEADER_BYTES]);
    bytes.extend_from_slice(&encoder.finish().unwrap());
    bytes[22] |= 4;
    sealed(bytes)
}

#[test]
fn zstd_of_every_level_is_read_and_stays_bounded() {
    // Levels 20 to 22 ask for 2^25 to 2^27.
    for window_log in [20, 25, 27] {
        let bytes = zstd(window_log);
        let header = verify(&bytes, &Limits::CLIENT).unwrap_or_else(|error| panic!("{window_log}: {error}"));
        assert_eq!((header.compression, header.record_count), (Compression::Zstd, 3));
        assert_eq!(batch::records(&bytes, &Limits::CLIENT).unwrap().count(), 3);
        let small = Limits { plain_bytes_max: 1000, ..Limits::CLIENT };
        assert!(matches!(verify(&bytes, &small), Err(BatchError::TooLarge { .. })), "{window_log}");
    }
}

#[test]
fn the_greatest_timestamp_is_that_of_the_records() {
    let good = plain().freeze();
    let checked = |bytes| CheckedBatch::new(bytes, Limits::CLIENT.batch_bytes_max).unwrap();
    assert_eq!(checked(good.clone()).bytes().as_ptr(), good.as_ptr(), "a right one is not copied");
    for claimed in [0, -1, TIMES[0], i64::MAX] {
        for mut bytes in [plain(), BytesMut::from(&zstd(20)[..])] {
            bytes[35..43].copy_from_slice(&claimed.to_be_bytes());
            let wrong = sealed(bytes);
            let dated = checked(wrong.clone());
            assert_eq!(dated.header().max_timestamp_ms, TIMES[1], "{claimed}");
            let dated = dated.bytes();
            assert_eq!(
                &verify(dated, &Limits::CLIENT).expect("its checksum is right"),
                checked(dated.clone()).header()
            );
            let records = |bytes| {
                batch::records(bytes, &Limits::CLIENT).unwrap().map(Result::unwrap).collect::<Vec<_>>()
            };
            assert_eq!(records(dated), records(&wrong));
        }
    }
}
