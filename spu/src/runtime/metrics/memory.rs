//! Metrics of the machine's memory, as far as this node may use it.

use plimsoll_host::memory::MemoryLevel;
use plimsoll_host::metrics::{Family, Sheet, gauge};
use plimsoll_proto::numbers::saturate;

use crate::runtime::handle::NodeHandle;

const SPU: &[&str] = &["spu"];
const LIMIT: &[&str] = &["spu", "limit"];

const LEVEL: Family = gauge(
    "plimsoll_memory_level",
    SPU,
    "0 ok, 1 pressure (the page cache forgets old records), 2 critical (new records are refused).",
);
const AVAILABLE: Family = gauge(
    "plimsoll_memory_available_bytes",
    LIMIT,
    "Bytes left below the tightest limit: the memory of the machine, or a control group by its path.",
);
const BYTES: Family = gauge("plimsoll_memory_limit_bytes", LIMIT, "Size of that limit.");
const PART: &[&str] = &["spu", "part"];
const PART_BYTES: Family = gauge("plimsoll_memory_part_bytes", PART, "Size of a part of the node's memory.");
const PART_USED: Family =
    gauge("plimsoll_memory_part_used_bytes", PART, "Bytes of that part that are in use.");
const UNWRITTEN: Family = gauge(
    "plimsoll_memory_unwritten_bytes",
    &["spu", "volume"],
    "Bytes of new records that the disk was not asked to write yet.",
);

pub(super) fn write(sheet: &mut Sheet<'_>, node: &NodeHandle, spu: &str) {
    let found = node.shared().memory.borrow().clone();
    let level: u64 = match found.level {
        MemoryLevel::Ok => 0,
        MemoryLevel::Pressure => 1,
        MemoryLevel::Critical => 2,
    };
    sheet.family(&LEVEL, |rows| rows.add(&[spu], level));
    let limit = found.tightest.as_ref();
    sheet.family(&AVAILABLE, |rows| {
        limit.into_iter().for_each(|limit| rows.add(&[spu, limit.of.name()], limit.available));
    });
    sheet.family(&BYTES, |rows| {
        limit.into_iter().for_each(|limit| rows.add(&[spu, limit.of.name()], limit.bytes));
    });
    let parts = node.memory().named();
    sheet.family(&PART_BYTES, |rows| {
        parts.iter().for_each(|(name, part)| rows.add(&[spu, name], saturate::<u64>(part.size())));
    });
    sheet.family(&PART_USED, |rows| {
        parts.iter().for_each(|(name, part)| rows.add(&[spu, name], saturate::<u64>(part.used())));
    });
    sheet.family(&UNWRITTEN, |rows| {
        for worker in node.workers().values() {
            rows.add(&[spu, &worker.place.path], worker.view.borrow().unwritten_bytes);
        }
    });
}
