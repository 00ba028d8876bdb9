//! Watches the block device below the folder of the benchmark, through the counters of the kernel.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use super::ours::Result;
use super::paced::pause;
use super::plain::on_thread;

const LOOK_EVERY: Duration = Duration::from_millis(10);
/// Fields of the file `stat` that count finished reads, writes, discards and flushes.
const FINISHED: [usize; 4] = [0, 4, 11, 15];
const IN_FLIGHT: usize = 8;

/// Longest time from now on in which the device had requests and finished none, in ms. `None` if the folder is not on a
/// block device.
pub(crate) fn longest_stall_ms(lasts: Duration) -> impl Future<Output = Result<Option<f64>>> {
    on_thread(move |clock, folder| {
        let device = std::fs::metadata(folder)?.dev();
        let (major, minor) = ((device >> 8) & 0xfff, (device & 0xff) | ((device >> 12) & 0xf_ff00));
        let path = format!("/sys/dev/block/{major}:{minor}/stat");
        let (mut finished_before, mut since, mut longest) = (0, clock.now(), Duration::ZERO);
        while clock.now() < lasts {
            let text = match std::fs::read_to_string(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                read => read?,
            };
            let fields: Vec<u64> = text.split_whitespace().filter_map(|field| field.parse().ok()).collect();
            let finished: u64 = FINISHED.iter().filter_map(|at| fields.get(*at)).sum();
            if finished != finished_before || fields.get(IN_FLIGHT) == Some(&0) {
                (finished_before, since) = (finished, clock.now());
            }
            longest = longest.max(clock.now().saturating_sub(since));
            pause(LOOK_EVERY);
        }
        Ok(Some(longest.as_secs_f64() * 1e3))
    })
}
