//! The next steps of the cluster against volumes that fill, as lines.

pub(super) use plimsoll_advice::forecast::{Coming, forecast};

use crate::volume::Volume;
use crate::{width, words};

/// One line for each volume with coming steps. Empty if no volume fills.
pub(super) fn lines<'a>(
    volumes: impl Iterator<Item = (&'a Volume, &'a [Coming])>,
    columns: Option<usize>,
) -> String {
    let mut text = String::new();
    for (volume, coming) in volumes.filter(|(_, coming)| !coming.is_empty()) {
        let steps = coming.iter().map(|coming| match coming.in_ms {
            0 => format!("{} now", coming.verb),
            ms => format!("{} in {}", coming.verb, words::span(ms)),
        });
        let steps = steps.collect::<Vec<_>>().join(", ");
        let line = format!("spu {} {}: {steps}\n", volume.spu, volume.path);
        text.push_str(&width::fitted(&line, columns, 2));
    }
    if text.is_empty() { text } else { format!("at the current rate, the cluster\n{text}\n") }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::{ClusterStatusResponse, DiskLevel, SpuInfo, SpuStatus, VolumeFacts};

    use super::*;

    #[test]
    fn a_volume_that_fills_has_a_line_and_others_none() {
        let facts = VolumeFacts {
            volume_id: vec![1; 16].into(),
            level: DiskLevel::Reclaim.into(),
            capacity_bytes: 10_000,
            forecast: Some(plimsoll_proto::v1::VolumeForecast {
                throttle_in_ms: Some(100_000),
                read_only_in_ms: Some(150_000),
                ..Default::default()
            }),
            ..VolumeFacts::default()
        };
        let quiet = VolumeFacts { volume_id: vec![2; 16].into(), ..VolumeFacts::default() };
        let info = SpuInfo { spu_id: 7, ..SpuInfo::default() };
        let spu = SpuStatus { info: Some(info), volumes: vec![facts, quiet], ..SpuStatus::default() };
        let status = ClusterStatusResponse { spus: vec![spu], ..ClusterStatusResponse::default() };
        let forecast = forecast(&status);
        assert_eq!(forecast.len(), 2);
        let mut volume = crate::samples::volume(0);
        (volume.spu, volume.path) = (7, "/data".to_owned());
        let coming = &forecast[&(7, words::hex(&[1; 16]))];
        let text = lines([(&volume, coming.as_slice()), (&volume, &[])].into_iter(), None);
        assert_eq!(
            text,
            "at the current rate, the cluster\n\
             spu 7 /data: deletes expired records now, moves replicas where there is room in 1 min 0 s, \
             limits the growth of topics in 1 min 40 s, refuses records in 2 min 30 s\n\n"
        );
        assert_eq!(lines([(&volume, &[][..])].into_iter(), None), "");
    }
}
