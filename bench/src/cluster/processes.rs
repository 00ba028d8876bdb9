//! Processor time and memory of a server, as `/proc` tells them (proc(5)), and the price of memory on this machine.

use plimsoll_host::Clock;

use super::ours::Result;

const PAGE_BYTES: usize = 4096;
const FRESH_BYTES: usize = 256 << 20;
/// More than any server takes for one load.
const WARM_BYTES: usize = 1 << 30;

/// Resident memory at this moment.
pub(crate) const RESIDENT: &str = "VmRSS:";
/// The part of it that is not the code of the program and its libraries.
pub(crate) const RESIDENT_OWN: &str = "RssAnon:";
/// The most resident memory since the process started.
pub(crate) const RESIDENT_PEAK: &str = "VmHWM:";

/// Seconds in user and system mode, with those of children that have ended: fields 14 to 17 of `/proc/PID/stat`, in
/// ticks of 10 ms.
pub(crate) fn processor_time(pid: Option<u32>) -> Result<f64> {
    let pid = pid.ok_or("the server has ended")?;
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(')').ok_or("a process has a name")?;
    let mut ticks = 0;
    for field in fields.split_whitespace().skip(11).take(4) {
        ticks += field.parse::<u32>()?;
    }
    Ok(f64::from(ticks) / 100.0)
}

/// Memory in MiB: [`RESIDENT`], [`RESIDENT_OWN`] or [`RESIDENT_PEAK`].
pub(crate) fn memory_mib(pid: Option<u32>, field: &str) -> Result<f64> {
    let pid = pid.ok_or("the server has ended")?;
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let value = status.lines().find_map(|line| line.strip_prefix(field)).ok_or("no such field")?;
    let kib: u32 = value.trim().trim_end_matches(" kB").parse()?;
    Ok(f64::from(kib) / 1024.0)
}

/// Resident memory in MiB that holds shared libraries.
pub(crate) fn libraries_mib(pid: Option<u32>) -> Result<f64> {
    let pid = pid.ok_or("the server has ended")?;
    let (mut is_library, mut kib) = (false, 0);
    for line in std::fs::read_to_string(format!("/proc/{pid}/smaps"))?.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["Rss:", size, _] if is_library => kib += size.parse::<u32>()?,
            [first, .., last] if !first.ends_with(':') => is_library = last.contains(".so"),
            _ => {}
        }
    }
    Ok(f64::from(kib) / 1024.0)
}

/// Seconds until a process has 1 GiB of new memory. A server pays this for all that it writes into the page cache. On
/// a virtual machine, it includes the time of the host.
pub(crate) fn fresh_memory_s_per_gib(clock: &Clock) -> f64 {
    let began = clock.now();
    let _memory = touched(FRESH_BYTES);
    clock.now().saturating_sub(began).as_secs_f64() * (1_usize << 30) as f64 / FRESH_BYTES as f64
}

/// Uses memory and frees it, right before a load. A virtual machine returns idle memory to its host, and getting it back
/// can cost more than the load itself.
pub(crate) fn warm_memory() {
    drop(touched(WARM_BYTES));
}

fn touched(bytes: usize) -> Vec<u8> {
    let mut memory: Vec<u8> = Vec::with_capacity(bytes);
    for page in memory.spare_capacity_mut().chunks_mut(PAGE_BYTES) {
        if let Some(first) = page.first_mut() {
            first.write(1);
        }
    }
    std::hint::black_box(memory)
}

/// Runs `load`, and also returns the share of the time in which the processors of the machine worked, from 0 to 1.
pub(crate) async fn with_busy_share<T>(load: impl Future<Output = Result<T>>) -> Result<(T, f64)> {
    let began = Ticks::now()?;
    let result = load.await?;
    Ok((result, began.busy_share()?))
}

/// Times of all processors since the machine started: fields 1 to 8 of the first line of `/proc/stat`.
pub(crate) struct Ticks {
    idle: f64,
    stolen: f64,
    all: f64,
}

impl Ticks {
    pub(crate) fn now() -> Result<Self> {
        let stat = std::fs::read_to_string("/proc/stat")?;
        let ticks: Vec<f64> = stat.split_whitespace().skip(1).take(8).flat_map(str::parse).collect();
        let [_, _, _, idle, waiting, _, _, stolen] = ticks[..] else { return Err("too few times".into()) };
        Ok(Self { idle: idle + waiting, stolen, all: ticks.iter().sum() })
    }

    fn busy_share(&self) -> Result<f64> {
        let now = Self::now()?;
        Ok(1.0 - (now.idle - self.idle) / (now.all - self.all))
    }

    /// True if the host of this virtual machine has run something else since then. The kernel counts that in ticks of
    /// 10 ms, so it may miss a shorter time.
    pub(crate) fn has_stolen_since(&self) -> Result<bool> {
        Ok(Self::now()?.stolen > self.stolen)
    }

    /// The share of the busy time since then in which the host of this virtual machine ran something else.
    pub(crate) fn stolen_share(&self) -> Result<f64> {
        let now = Self::now()?;
        Ok((now.stolen - self.stolen) / (now.all - now.idle - self.all + self.idle))
    }
}
