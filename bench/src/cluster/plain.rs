//! Writes plain files, without a server: the ceiling that the filesystem and the machine set.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use futures::future::try_join_all;
use plimsoll_host::{Clock, Host};
use tokio::sync::oneshot;

use super::ours::{Result, value};
use super::paced::pause;
use super::round::mib_s;

const BATCH_BYTES: u32 = 256 << 10;
/// About as many batches as a log under full load needs time for a segment, at the pace of [`longest_wait_ms`].
const BATCHES_A_FILE: u32 = 32;

/// Rate of each of several threads that write at the same time, in MiB per second, until the disk has all bytes. A
/// node lets only few bytes wait for its disk, so it can't be faster for long.
pub(crate) async fn write_mib_s(threads: u32, mib: u32) -> Result<f64> {
    let batches = mib * (1 << 20) / BATCH_BYTES;
    let write = move |clock: &Clock, folder: &Path| {
        let (mut file, batch, began) =
            (create(&folder.join("file"))?, value(BATCH_BYTES as usize), clock.now());
        (0..batches).try_for_each(|_| file.write_all(&batch))?;
        file.sync_data()?;
        // Other threads must not get the memory of this file.
        Ok((clock.now().saturating_sub(began), file))
    };
    let times = try_join_all((0..threads).map(|_| on_thread(write))).await?;
    Ok(mib_s(batches, BATCH_BYTES, times.iter().map(|(time, _)| *time).max().unwrap_or_default()))
}

/// Rate in MiB per second of one thread that appends pieces of this size to several files in turn, without a sync.
pub(crate) async fn spread_mib_s(files: u32, piece_bytes: u32, mib: u32) -> Result<f64> {
    let pieces = mib * (1 << 20) / piece_bytes;
    let write = move |clock: &Clock, folder: &Path| {
        let files = (0..files).map(|name| create(&folder.join(name.to_string())));
        let (files, piece) = (files.collect::<io::Result<Vec<File>>>()?, value(piece_bytes as usize));
        let began = clock.now();
        files.iter().cycle().zip(0..pieces).try_for_each(|(mut file, _)| file.write_all(&piece))?;
        Ok(clock.now().saturating_sub(began))
    };
    Ok(mib_s(pieces, piece_bytes, on_thread(write).await?))
}

/// Appends a batch every 10 ms from now on, and begins a new file now and then. Returns the longest time that this took.
pub(crate) fn longest_wait_ms(lasts: Duration) -> impl Future<Output = Result<f64>> {
    on_thread(move |clock, folder| {
        let (batch, rest, mut longest) =
            (value(BATCH_BYTES as usize), Duration::from_millis(10), Duration::ZERO);
        let mut last = clock.now();
        while last < lasts {
            let mut file = create(&folder.join(last.as_nanos().to_string()))?;
            for _ in 0..BATCHES_A_FILE {
                file.write_all(&batch)?;
                pause(rest);
                let before = std::mem::replace(&mut last, clock.now());
                longest = longest.max(last.saturating_sub(before + rest));
            }
        }
        Ok(longest.as_secs_f64() * 1e3)
    })
}

/// Starts `work` at once, with a new clock and a folder that is removed afterwards.
pub(crate) fn on_thread<T: Send + 'static>(
    work: impl FnOnce(&Clock, &Path) -> io::Result<T> + Send + 'static,
) -> impl Future<Output = Result<T>> {
    let (Host { clock, tasks, random, .. }, (tell, told)) = (Host::real(), oneshot::channel());
    let folder = std::env::temp_dir().join(format!("plimsoll-plain-{:016x}", random.next_u64()));
    let working = async move {
        let result = std::fs::create_dir(&folder).and_then(|()| work(&clock, &folder));
        drop(std::fs::remove_dir_all(&folder));
        drop(tell.send(result));
    };
    drop(tasks.spawn_thread("plain", move || Box::pin(working)));
    async { Ok(told.await??) }
}

#[expect(clippy::disallowed_methods, reason = "a file without records")]
pub(crate) fn create(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create_new(true).open(path)
}
