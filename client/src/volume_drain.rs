//! Drains of single volumes.

use plimsoll_proto::ids::{SpuId, VolumeId};
use plimsoll_proto::v1;

use crate::admin::Admin;
use crate::error::AdminError;

impl Admin {
    /// Starts to move all replicas off one volume, and keeps new ones away. Returns at once. A repeated call changes
    /// nothing, and tells how many replicas are left. With `dry_run` the drain is only checked and planned.
    ///
    /// When no replica is left, the node can be restarted without that data directory.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: the volume does not exist. `EXPECTATION_FAILED`: the node has no other volume for replicas;
    /// [drain the node](Admin::set_spu_duty) instead.
    pub async fn drain_volume(
        &self,
        spu: SpuId,
        volume: VolumeId,
        dry_run: bool,
    ) -> Result<v1::DrainVolumeResponse, AdminError> {
        let volume_id = volume.to_bytes();
        self.send_drain(v1::DrainVolumeRequest { spu_id: spu.0, volume_id, cancel: false, dry_run }).await
    }

    /// Ends the drain of a volume, and cancels its running moves. Replicas that have moved stay where they are. A repeated
    /// call changes nothing.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: the volume does not exist.
    pub async fn cancel_volume_drain(
        &self,
        spu: SpuId,
        volume: VolumeId,
        dry_run: bool,
    ) -> Result<v1::DrainVolumeResponse, AdminError> {
        let volume_id = volume.to_bytes();
        self.send_drain(v1::DrainVolumeRequest { spu_id: spu.0, volume_id, cancel: true, dry_run }).await
    }

    async fn send_drain(
        &self,
        request: v1::DrainVolumeRequest,
    ) -> Result<v1::DrainVolumeResponse, AdminError> {
        let answer = self
            .call(&mut false, move |mut admin| {
                let request = request.clone();
                async move { admin.drain_volume(request).await }
            })
            .await?;
        self.visible(answer.version).await;
        Ok(answer)
    }
}
