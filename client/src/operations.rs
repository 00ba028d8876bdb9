//! Administrative calls for operators: change topics in use, storage nodes, replica placement and
//! controllers.

use plimsoll_proto::ids::{ControllerId, SpuId};
use plimsoll_proto::v1::{self, change_controller_request};

use crate::admin::Admin;
use crate::error::AdminError;

impl Admin {
    /// Changes the settings of a topic that the request names; the others stay. Storage nodes apply the
    /// change without a restart. Returns the complete new configuration. A repeated call changes nothing.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC`, `INVALID_ARGUMENT`: correct the request. `CONTROLLER_DISK`, `NO_QUORUM`: retry later.
    pub async fn alter_topic(&self, request: v1::AlterTopicRequest) -> Result<v1::TopicConfig, AdminError> {
        self.allow_groups(request.wait_for_groups())?;
        let altered = self
            .call(&mut false, move |mut admin| {
                let request = request.clone();
                async move { admin.alter_topic(request).await }
            })
            .await?;
        self.visible(altered.version).await;
        altered.config.ok_or_else(|| AdminError::Malformed("the answer has no configuration".to_owned()))
    }

    /// Adds partitions until the topic has `total`. A record with a key may then go to another partition than
    /// earlier records with the same key; order holds only within each partition. A repeated call changes
    /// nothing.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC`, `INVALID_ARGUMENT` (`total` is less than the current number, or too large): correct
    /// the request. `NO_PLACEMENT`: too few storage nodes, or none with room. `CONTROLLER_DISK`,
    /// `NO_QUORUM`: retry later. `INVALID_TOPIC`: the topic is mirrored, so add the partitions in its source.
    pub async fn add_partitions(&self, name: impl Into<String>, total: u32) -> Result<(), AdminError> {
        let name = name.into();
        if let Some(topic) = self.client.metadata().topic_by_name(&name) {
            let refused = |detail: Box<_>| AdminError::Refused(crate::Refusal::new(*detail));
            topic.require_own("add partitions").map_err(refused)?;
        }
        self.grow_topic(name, total).await
    }

    /// As [`Self::add_partitions`], also for a mirrored topic.
    pub(crate) async fn grow_topic(&self, name: String, total: u32) -> Result<(), AdminError> {
        let added = self
            .call(&mut false, move |mut admin| {
                let request = v1::AddPartitionsRequest { name: name.clone(), total, ..Default::default() };
                async move { admin.add_partitions(request).await }
            })
            .await?;
        self.visible(added.version).await;
        Ok(())
    }

    /// Raises the number of replicas of a topic to `total`, or to the cluster's default for `None`. Returns at once; the
    /// new replicas catch up by themselves, also on nodes that are full or down now. A `min_in_sync` that a user gave stays. With `dry_run`
    /// nothing is changed. A repeated call changes nothing.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC`, `INVALID_ARGUMENT` (`total` is less than the current number, or too large): correct the request.
    /// `NO_PLACEMENT`: the cluster has too few storage nodes.
    /// `EXPECTATION_FAILED` (a partition is being moved), `CONTROLLER_DISK`, `NO_QUORUM`: retry later.
    pub async fn add_replicas(
        &self,
        name: impl Into<String>,
        total: Option<u32>,
        dry_run: bool,
    ) -> Result<v1::AddReplicasResponse, AdminError> {
        let request = v1::AddReplicasRequest { name: name.into(), total: total.unwrap_or(0), dry_run };
        let added = self
            .call(&mut false, move |mut admin| {
                let request = request.clone();
                async move { admin.add_replicas(request).await }
            })
            .await?;
        self.visible(added.version).await;
        Ok(added)
    }

    /// Cordons a storage node, drains it, takes it out of service, or brings it back. Returns the duty that
    /// the node had before. With `force`, a node can be taken out of service even if it has the only living
    /// in-sync copy of a partition. A repeated call changes nothing.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: the node does not exist. `EXPECTATION_FAILED`: the node has the only copy of a
    /// partition.
    pub async fn set_spu_duty(
        &self,
        spu: SpuId,
        duty: v1::SpuDuty,
        force: bool,
    ) -> Result<v1::SpuDuty, AdminError> {
        let answer = self
            .call(&mut false, move |mut admin| {
                let request = v1::SetSpuDutyRequest { spu_id: spu.0, duty: duty.into(), force };
                async move { admin.set_spu_duty(request).await }
            })
            .await?;
        self.visible(answer.version).await;
        Ok(answer.before())
    }

    /// Starts to move a partition to the nodes in `to`, in order of preference. Returns the planned move at
    /// once, or `None` when nothing has to move. With `dry_run` the move is not started. The new replicas are
    /// added and catch up first; then the old replicas are removed.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC`, `UNKNOWN_PARTITION`, `INVALID_ARGUMENT`: correct the request. `NO_PLACEMENT`: a node
    /// has no volume with room for the replica. `EXPECTATION_FAILED`: the partition is already moving; cancel that move
    /// first.
    pub async fn reassign(
        &self,
        topic: impl Into<String>,
        partition: u32,
        to: Vec<SpuId>,
        dry_run: bool,
    ) -> Result<Option<v1::PartitionMove>, AdminError> {
        let request = v1::ReassignRequest {
            topic: topic.into(),
            partition,
            to: to.into_iter().map(|spu| spu.0).collect(),
            dry_run,
            ..Default::default()
        };
        Ok(self.send_reassign(request).await?.r#move)
    }

    /// Cancels the move of a partition and removes the replicas that were added for it.
    ///
    /// # Errors
    /// `EXPECTATION_FAILED`: the partition is not moving, or only added replicas are in sync.
    pub async fn cancel_reassign(&self, topic: impl Into<String>, partition: u32) -> Result<(), AdminError> {
        let request =
            v1::ReassignRequest { topic: topic.into(), partition, cancel: true, ..Default::default() };
        self.send_reassign(request).await.map(drop)
    }

    pub(crate) async fn send_reassign(
        &self,
        request: v1::ReassignRequest,
    ) -> Result<v1::ReassignResponse, AdminError> {
        let dry_run = request.dry_run;
        let answer = self
            .call(&mut false, move |mut admin| {
                let request = request.clone();
                async move { admin.reassign(request).await }
            })
            .await?;
        if !dry_run {
            self.visible(answer.version).await;
        }
        Ok(answer)
    }

    /// Starts to move replicas off volumes at level throttle or worse onto volumes with room, one replica
    /// from each volume. Returns the moves. With `dry_run` the moves are not started. After a while the
    /// controllers do the same without this call.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn relieve(&self, dry_run: bool) -> Result<Vec<v1::PartitionMove>, AdminError> {
        self.send_relieve(v1::RelieveRequest { dry_run, cancel: false }).await
    }

    /// Cancels all moves that relieve full volumes, and returns them.
    ///
    /// # Errors
    /// `EXPECTATION_FAILED` when only added replicas of a partition are in sync; moves that were cancelled
    /// before it stay cancelled.
    pub async fn cancel_relief(&self) -> Result<Vec<v1::PartitionMove>, AdminError> {
        self.send_relieve(v1::RelieveRequest { dry_run: false, cancel: true }).await
    }

    async fn send_relieve(&self, request: v1::RelieveRequest) -> Result<Vec<v1::PartitionMove>, AdminError> {
        let answer =
            self.call(&mut false, move |mut admin| async move { admin.relieve(request).await }).await?;
        if !request.dry_run {
            self.visible(answer.version).await;
        }
        Ok(answer.moves)
    }

    /// Adds a controller to the cluster. It must already run at this `HOST:PORT`, started with `--join`.
    ///
    /// # Errors
    /// `EXPECTATION_FAILED`: nothing answers at the address, or the id belonged to a controller that was
    /// removed.
    pub async fn add_controller(&self, id: ControllerId, address: String) -> Result<(), AdminError> {
        let add = v1::ControllerAddress { controller_id: id.0, address };
        self.change_controller(change_controller_request::Change::Add(add)).await.map(drop)
    }

    /// Removes a controller. Its id can never be used again.
    ///
    /// # Errors
    /// `EXPECTATION_FAILED`: no majority of the remaining controllers answers.
    pub async fn remove_controller(&self, id: ControllerId) -> Result<(), AdminError> {
        self.change_controller(change_controller_request::Change::Remove(id.0)).await.map(drop)
    }

    /// Transfers the leadership to another controller. Returns the new leader.
    ///
    /// # Errors
    /// `EXPECTATION_FAILED`: the controller does not answer. `TIMED_OUT`: the controller did not take the
    /// lead.
    pub async fn transfer_controller(&self, to: ControllerId) -> Result<ControllerId, AdminError> {
        let answer = self.change_controller(change_controller_request::Change::Transfer(to.0)).await?;
        Ok(ControllerId(answer.leader))
    }

    async fn change_controller(
        &self,
        change: change_controller_request::Change,
    ) -> Result<v1::ChangeControllerResponse, AdminError> {
        self.call(&mut false, move |mut admin| {
            let request = v1::ChangeControllerRequest { change: Some(change.clone()) };
            async move { admin.change_controller(request).await }
        })
        .await
    }

    /// Returns the state of the cluster even if the controllers have no quorum. Asks all controllers and
    /// returns the answer of the one that has applied the most entries. If `stale` is set in the answer, it
    /// may be out of date.
    ///
    /// # Errors
    /// `NoController` when no controller answers within the deadline.
    pub async fn stale_cluster_status(&self) -> Result<v1::ClusterStatusResponse, AdminError> {
        self.newest(
            |mut admin| async move { admin.cluster_status(v1::ClusterStatusRequest { stale: true }).await },
            |answer| answer.applied_index,
        )
        .await
    }
}
