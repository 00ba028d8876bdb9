//! Situations in which the simulation once found a bug. `tests/suite/seeds.txt` pins a seed for each.
//!
//! A change of the servers or the workload shifts what a seed does. So each situation has a condition on the
//! [`Timeline`], and the test fails if the pinned run no longer meets it. A condition describes the faults and the
//! state of the cluster that led to the bug. It does not look inside a server.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use plimsoll_proto::v1::FlushPolicy;

use super::faults::{Damage, Fault, LAST, Node};
use super::observer::MIN_IN_SYNC;
use super::timeline::{Episode, Seen, Sign, Timeline};

/// A name, and the condition that a run must meet.
type Situation = (&'static str, fn(&Timeline<'_>) -> bool);

macro_rules! situations {
    ($($condition:ident),* $(,)?) => { &[$((stringify!($condition), $condition)),*] };
}

pub(super) const SITUATIONS: &[Situation] = situations![
    relief_moves_a_replica,
    relief_is_called_off,
    old_leader_returns_without_controllers,
    old_leader_returns_and_a_member_is_full,
    old_leader_returns_before_a_controller_fails,
    old_leader_returns_after_its_followers_restarted,
    old_copy_follows_two_damages,
    old_follower_returns_without_controllers,
    emptied_leader_is_replaced_twice,
    follower_is_emptied_after_its_restart,
    damaged_leader_must_truncate,
    damaged_leader_is_ahead,
    segment_is_lost_after_an_election,
    first_segment_loses_a_file_and_then_power,
    power_fails_during_a_repair,
    power_loss_empties_the_first_segment,
    power_loss_takes_a_new_segment,
    power_loss_follows_a_trim_on_a_full_disk,
    power_loss_of_the_leader_goes_unnoticed,
    leader_writes_nothing_in_its_epoch,
    followers_restart_on_full_disks,
    syncs_fail_for_six_seconds,
    pair_waits_for_a_held_volume,
    leader_has_lossy_links_until_late,
    link_is_cut_only_towards_the_leader,
    producer_gives_up_on_a_frozen_leader,
    controller_loses_power_after_a_failed_sync,
    all_controllers_lose_power,
    member_joins_while_offsets_can_not_be_stored,
    running_coordinator_is_replaced,
    coordinator_moves_during_an_assignment,
    member_regains_a_lost_partition,
];

/// Returns the names of the situations whose conditions hold.
pub(super) fn reached(run: &Timeline<'_>) -> Vec<&'static str> {
    SITUATIONS.iter().filter(|(_, holds)| holds(run)).map(|(name, _)| *name).collect()
}

fn relief_moves_a_replica(run: &Timeline<'_>) -> bool {
    run.plan.relieved && run.saw(|seen| seen.has(Sign::Relieved))
}

fn relief_is_called_off(run: &Timeline<'_>) -> bool {
    run.episodes.iter().any(|episode| episode.fault == Fault::CallOffRelief)
        && run.saw(|seen| seen.has(Sign::CalledOff))
}

/// The node stayed the leader, and the members with more records stopped for good.
fn old_leader_returns_without_controllers(run: &Timeline<'_>) -> bool {
    old_leaders(run).any(|(_, old)| no_controller_runs(run, old.until))
}

/// The member left the in-sync set before it could report that it had more records.
fn old_leader_returns_and_a_member_is_full(run: &Timeline<'_>) -> bool {
    old_leaders(run).any(|(node, old)| {
        no_controller_runs(run, old.until) && others(node).any(|member| is_full(run, member, old.until))
    })
}

/// Before the next leading controller heard the follower that had all records, the leader removed it from the
/// in-sync set.
fn old_leader_returns_before_a_controller_fails(run: &Timeline<'_>) -> bool {
    old_leaders(run).any(|(_, old)| {
        let fails = |node: &&Node| outages(run, **node).any(|down| after(old.until, 3).contains(&down.from));
        Node::CONTROLLERS.iter().filter(fails).count() >= 2
    })
}

/// Both followers had restarted since their last checkpoint, and truncated committed records.
fn old_leader_returns_after_its_followers_restarted(run: &Timeline<'_>) -> bool {
    old_leaders(run).any(|(node, old)| {
        others(node)
            .all(|follower| outages(run, follower).any(|down| after(down.until, 6).contains(&old.until)))
    })
}

/// The old copy led for a moment. Batches were given up although another copy had them.
fn old_copy_follows_two_damages(run: &Timeline<'_>) -> bool {
    run.plan.flush == FlushPolicy::Ack
        && old_leaders(run).any(|(node, old)| {
            damages(run, changes_bytes).filter(|(of, damage)| *of == node && damage.from < old.from).count()
                >= 2
        })
}

/// The leader had not learned of the restart yet. The checker (not the cluster) counted what the former run of the
/// follower had.
fn old_follower_returns_without_controllers(run: &Timeline<'_>) -> bool {
    damages(run, |what| what == Damage::IsOld)
        .any(|(node, old)| no_controller_runs(run, old.until) && run.saw(|seen| seen.follows(node, old.from)))
}

/// The longest copy took over from a restarted leader, but left the lead to a replica that had only caught up with
/// that leader. It then had to set acknowledged records aside.
fn emptied_leader_is_replaced_twice(run: &Timeline<'_>) -> bool {
    damages(run, |what| what == Damage::LosesLogs).any(|(node, emptied)| {
        let twice = |seen: &Seen, index| {
            seen.elections_of(index).iter().filter(|next| after(emptied.from, 8).contains(&next.at)).count()
                >= 2
        };
        others(node).all(|other| outages(run, other).any(|down| down.overlaps(&emptied.lasts())))
            && run.saw(|seen| seen.partitions(emptied.from).any(|(index, _)| twice(seen, index)))
    })
}

/// The checker took records for uncommitted.
fn follower_is_emptied_after_its_restart(run: &Timeline<'_>) -> bool {
    damages(run, |what| what == Damage::LosesLogs).any(|(node, emptied)| {
        outages(run, node).any(|down| after(down.until, 3).contains(&emptied.from))
            && run.saw(|seen| seen.follows(node, emptied.from))
    })
}

/// The truncation found damaged bytes before its position. These records were never fetched from another copy.
fn damaged_leader_must_truncate(run: &Timeline<'_>) -> bool {
    damages(run, changes_bytes).any(|(node, damage)| {
        let truncates = |seen: &Seen, index| {
            seen.elections_of(index).iter().any(|next| {
                next.at > damage.from
                    && next.from == node
                    && next.replicas.end(node) > next.replicas.end(next.to)
            })
        };
        outages(run, node).any(|down| down.from > damage.from && is_slow(run, down.from))
            && run.saw(|seen| damage.partition.is_some_and(|index| truncates(seen, index)))
    })
}

/// The damage hit a record that no follower had yet. All replicas skipped it, and its producer got an
/// acknowledgement. The condition does not check which record is hit, because too few runs hit such a one.
fn damaged_leader_is_ahead(run: &Timeline<'_>) -> bool {
    damages(run, changes_bytes).any(|(node, damage)| {
        is_slow(run, damage.from)
            && run.saw(|seen| {
                seen.led(node, damage.from).any(|(index, now)| {
                    damage.partition == Some(index)
                        && others(node).all(|other| now.end(other) < now.end(node))
                })
            })
    })
}

/// Only this file had the start of an epoch. The records of other copies were then taken for another history.
fn segment_is_lost_after_an_election(run: &Timeline<'_>) -> bool {
    damages(run, |what| matches!(what, Damage::LosesFile(_))).any(|(_, lost)| {
        let was_full = |node| run.episodes.iter().any(|fill| fills(fill, node) && fill.until < lost.from);
        run.plan.segment_bytes > 0
            && Node::SPUS.into_iter().all(was_full)
            && run.saw(|seen| {
                let elected = |index| seen.elections_of(index).iter().any(|next| next.at < lost.from);
                lost.damage.contains(".log ") && lost.partition.is_some_and(elected)
            })
    })
}

/// The rest of the segment looked like a trim on a full disk, so the copy came in sync without these records.
fn first_segment_loses_a_file_and_then_power(run: &Timeline<'_>) -> bool {
    damages(run, |what| matches!(what, Damage::LosesFile(_))).any(|(node, lost)| {
        run.plan.flush == FlushPolicy::Ack
            && run.plan.segment_bytes >= 256 << 10
            && power_losses(run, node).any(|loss| after(lost.until, 2).contains(&loss.from))
            && run.saw(|_| lost.partition.is_some() && lost.damage.contains("/00000000000000000000."))
    })
}

/// Two places of the node's logs could not be read, and it lost its power while it fetched these records.
fn power_fails_during_a_repair(run: &Timeline<'_>) -> bool {
    Node::SPUS.into_iter().any(|node| {
        power_losses(run, node).any(|loss| {
            let unreadable = damages(run, |what| matches!(what, Damage::Unreadable(_)));
            unreadable
                .filter(|(of, damage)| *of == node && after(damage.from, 2).contains(&loss.from))
                .count()
                >= 2
        })
    })
}

/// The log seemed to be trimmed up to the second segment, and the copy came in sync. As a leader, it would have
/// trimmed the other copies.
fn power_loss_empties_the_first_segment(run: &Timeline<'_>) -> bool {
    run.plan.flush == FlushPolicy::Os && power_loss_leaves(run, Sign::FirstSegmentEmptied)
}

/// The name of its file was not durable yet, so the segment counted as missing.
fn power_loss_takes_a_new_segment(run: &Timeline<'_>) -> bool {
    power_loss_leaves(run, Sign::NewSegmentLost)
}

/// Trimmed records came back as missing ones. They were fetched from another copy, but without their epoch, so each
/// follower truncated them again and again.
fn power_loss_follows_a_trim_on_a_full_disk(run: &Timeline<'_>) -> bool {
    let hit = |node, loss: &Episode| {
        let is_after_trim = |(at, sign)| sign == Sign::LostPowerAfterTrim(node) && loss.lasts().contains(&at);
        is_full(run, node, loss.from.saturating_sub(Duration::from_secs(1)))
            && run.saw(|seen| seen.signs().any(is_after_trim))
    };
    run.plan.clocked
        && run.plan.copy_on_write
        && Node::SPUS.into_iter().any(|node| power_losses(run, node).any(|loss| hit(node, loss)))
}

/// The other members then left the in-sync set. The leader came back without its page cache, and led nevertheless
/// (docs/design/replication.md#elections).
fn power_loss_of_the_leader_goes_unnoticed(run: &Timeline<'_>) -> bool {
    let unnoticed = |node, loss: &Episode| {
        let leaves = |other| {
            run.episodes.iter().any(|fault| {
                (stops(fault, other) || fills(fault, other)) && loss.lasts().contains(&fault.from)
            })
        };
        no_controller_runs(run, loss.from)
            && others(node).all(leaves)
            && run.saw(|seen| seen.leads(node, loss.from))
    };
    run.plan.flush != FlushPolicy::Ack
        && Node::SPUS.into_iter().any(|node| power_losses(run, node).any(|loss| unnoticed(node, loss)))
}

/// As a follower again, it refused the older records of the new leader, and never came back in sync.
fn leader_writes_nothing_in_its_epoch(run: &Timeline<'_>) -> bool {
    let in_vain = |seen: &Seen, index| {
        seen.elections_of(index)
            .windows(2)
            .any(|pair| matches!(pair, [won, lost] if won.replicas.end(won.to) == lost.replicas.end(won.to)))
    };
    let all_full = |episode: &Episode| Node::SPUS.iter().all(|node| is_full(run, *node, episode.from));
    run.episodes.iter().any(all_full)
        && run.saw(|seen| seen.partitions(LAST).any(|(index, _)| in_vain(seen, index)))
}

/// With `flush = ack`, only an append would have synced their batches. None came, because too few replicas were in
/// sync, so the followers never reached the high watermark.
fn followers_restart_on_full_disks(run: &Timeline<'_>) -> bool {
    let restarts = |node: &&Node| {
        outages(run, **node)
            .any(|down| is_full(run, **node, down.until) && run.saw(|seen| seen.follows(**node, down.from)))
    };
    run.plan.flush == FlushPolicy::Ack && Node::SPUS.iter().filter(restarts).count() >= 2
}

/// The node tried the device again only eight seconds after it worked.
fn syncs_fail_for_six_seconds(run: &Timeline<'_>) -> bool {
    run.episodes.iter().any(|episode| {
        matches!(episode.fault, Fault::SyncFails(node @ Node::Spu(_))
            if run.plan.faults.contains(&(episode.until, Fault::SyncWorks(node))))
            && episode.until >= episode.from + Duration::from_secs(6)
    })
}

/// The checker blamed the partition for the wait.
fn pair_waits_for_a_held_volume(run: &Timeline<'_>) -> bool {
    let flaps_in = |node, pair: &[u32]| {
        let is_in = |node: &Node| matches!(node, Node::Spu(n) if pair.contains(&u32::from(*n)));
        // Relief takes the replica away unless the third node is full, too.
        let stays = |fill: &&Episode| {
            let relief = fill.from + Duration::from_secs(1);
            fill.until < relief
                || others(node).any(|third| {
                    !is_in(&third) && is_full(run, third, relief) && is_full(run, third, fill.until)
                })
        };
        let episodes: Vec<_> = run.episodes.iter().filter(|fill| fills(fill, node)).collect();
        let ends: BTreeSet<_> = episodes.iter().map(|fill| fill.until).collect();
        is_in(&node) && ends.len() >= 3 && episodes.iter().all(stays)
    };
    let is_last = |moved: &Episode, index| {
        let moves =
            |later: &Episode| matches!(later.fault, Fault::Reassign { partition, .. } if partition == index);
        !run.episodes.iter().any(|later| later.from > moved.from && moves(later))
    };
    run.episodes.iter().any(|moved| {
        matches!(moved.fault, Fault::Reassign { partition, to: pair @ [_, _] }
            if is_last(moved, partition) && Node::SPUS.into_iter().any(|node| flaps_in(node, pair)))
    }) && run.saw(|seen| seen.has(Sign::PairHeldBack))
}

/// A connection was cut without notice. That was detected only after 10 s, but the producers must work again by then.
fn leader_has_lossy_links_until_late(run: &Timeline<'_>) -> bool {
    run.episodes.iter().any(|episode| {
        matches!(episode.fault, Fault::Lossy(node @ Node::Spu(_), _) if run.saw(|seen| seen.leads(node, episode.until)))
            && after(episode.until, 3).contains(&LAST)
    })
}

/// The node's pings still arrived on the framed connection, so the producer did not notice the cut.
fn link_is_cut_only_towards_the_leader(run: &Timeline<'_>) -> bool {
    run.episodes.iter().any(|cut| {
        matches!(cut.fault, Fault::Cut { from: Node::Producers, to: to @ Node::Spu(_), both: false }
            if run.saw(|seen| seen.leads(to, cut.from)))
            && cut.until == LAST
    })
}

/// The leader then wrote these batches, after those that the producer had sent later.
fn producer_gives_up_on_a_frozen_leader(run: &Timeline<'_>) -> bool {
    run.episodes.iter().any(|frozen| {
        let Fault::Hold(node @ Node::Spu(_)) = frozen.fault else { return false };
        let gave_up = |seen: &Seen, index| {
            let sign = Sign::GaveUp(u32::try_from(index).unwrap_or(0));
            seen.signs().any(|(at, found)| found == sign && frozen.lasts().contains(&at))
        };
        run.saw(|seen| seen.led(node, frozen.until).any(|(index, _)| gave_up(seen, index)))
    })
}

/// The restarted process took data in the page cache for synced. The power loss destroyed it, and the controller
/// refused its journal.
fn controller_loses_power_after_a_failed_sync(run: &Timeline<'_>) -> bool {
    run.episodes.iter().any(|failed| {
        matches!(failed.fault, Fault::SyncFails(node @ Node::Controller(_))
            if power_losses(run, node).any(|loss| after(failed.until, 2).contains(&loss.from)))
    })
}

/// Until they had caught up, the checker (not the cluster) forgot the state that they had applied before.
fn all_controllers_lose_power(run: &Timeline<'_>) -> bool {
    let all_at =
        |at| Node::CONTROLLERS.iter().all(|node| power_losses(run, *node).any(|loss| loss.from == at));
    run.episodes.iter().any(|episode| all_at(episode.from))
}

/// The coordinator retried without a pause, so the simulated time stood still.
fn member_joins_while_offsets_can_not_be_stored(run: &Timeline<'_>) -> bool {
    let refuses = |seen: &Seen, at| {
        seen.at(at).is_some_and(|state| {
            let is_full = |node| run.plan.copy_on_write && is_full(run, node, at);
            state
                .offsets
                .leader
                .is_some_and(|node| state.offsets.in_sync.len() < MIN_IN_SYNC || is_full(node))
        })
    };
    run.plan.grouped
        && run.plan.copy_on_write
        && run.saw(|seen| seen.signs().any(|(at, sign)| sign == Sign::Joining && refuses(seen, at)))
}

/// It did not answer the heartbeats that it held. A commit that reached the new coordinator before the members'
/// sessions had expired was refused for good.
fn running_coordinator_is_replaced(run: &Timeline<'_>) -> bool {
    run.plan.grouped
        && run.saw(|seen| {
            let moves = seen.elections(|state| Some(&state.offsets));
            moves.iter().any(|next| !outages(run, next.from).any(|down| down.lasts().contains(&next.at)))
        })
}

/// The member had not begun to read its new partitions, and did not claim them. The new coordinator refused its
/// commit.
fn coordinator_moves_during_an_assignment(run: &Timeline<'_>) -> bool {
    let assigned_across = |seen: &Seen, moved| {
        seen.signs().any(|(at, sign)| {
            matches!(sign, Sign::Assigned { joined } if joined < moved) && after(moved, 3).contains(&at)
        })
    };
    run.plan.grouped
        && run.saw(|seen| {
            seen.elections(|state| Some(&state.offsets)).iter().any(|next| assigned_across(seen, next.at))
        })
}

/// Its old position undid the commit of another member.
fn member_regains_a_lost_partition(run: &Timeline<'_>) -> bool {
    run.plan.grouped && run.saw(|seen| seen.has(Sign::Regained))
}

fn after(time: Duration, seconds: u64) -> RangeInclusive<Duration> {
    time..=time + Duration::from_secs(seconds)
}

/// Returns the other two storage nodes.
fn others(node: Node) -> impl Iterator<Item = Node> {
    Node::SPUS.into_iter().filter(move |other| *other != node)
}

/// True if the fault ends the process of the node, or makes its volume fail.
fn stops(episode: &Episode, node: Node) -> bool {
    matches!(episode.fault, Fault::Kill(of) | Fault::PowerLoss(of, _) | Fault::SyncFails(of)
        | Fault::Damage(of, Damage::LosesFile(_) | Damage::LosesLogs | Damage::IsOld) if of == node)
}

fn fills(episode: &Episode, node: Node) -> bool {
    matches!(episode.fault, Fault::Fill { node: of, .. } if of == node)
}

fn changes_bytes(damage: Damage) -> bool {
    matches!(damage, Damage::Rot(_) | Damage::Misdirected(_))
}

fn outages<'a>(run: &'a Timeline<'_>, node: Node) -> impl Iterator<Item = &'a Episode> {
    run.episodes.iter().filter(move |episode| stops(episode, node))
}

fn power_losses<'a>(run: &'a Timeline<'_>, node: Node) -> impl Iterator<Item = &'a Episode> {
    outages(run, node).filter(|episode| matches!(episode.fault, Fault::PowerLoss(..)))
}

/// Returns the damages of this kind to storage nodes.
fn damages<'a>(run: &'a Timeline<'_>, kind: fn(Damage) -> bool) -> impl Iterator<Item = (Node, &'a Episode)> {
    run.episodes.iter().filter_map(move |episode| match episode.fault {
        Fault::Damage(node @ Node::Spu(_), what) if kind(what) => Some((node, episode)),
        _ => None,
    })
}

/// Returns the leaders whose directories were replaced by old copies.
fn old_leaders<'a>(run: &'a Timeline<'_>) -> impl Iterator<Item = (Node, &'a Episode)> {
    damages(run, |what| what == Damage::IsOld)
        .filter(|(node, old)| run.saw(|seen| seen.leads(*node, old.from)))
}

fn is_full(run: &Timeline<'_>, node: Node, at: Duration) -> bool {
    run.episodes.iter().any(|episode| fills(episode, node) && episode.lasts().contains(&at))
}

/// True if messages between servers are so slow that leaders are ahead of their followers.
fn is_slow(run: &Timeline<'_>, at: Duration) -> bool {
    run.episodes.iter().any(|slow| matches!(slow.fault, Fault::Slow(150..)) && slow.lasts().contains(&at))
}

fn no_controller_runs(run: &Timeline<'_>, at: Duration) -> bool {
    Node::CONTROLLERS.iter().all(|node| outages(run, *node).any(|down| down.lasts().contains(&at)))
}

/// True if a storage node with small segments loses its power, with this result.
fn power_loss_leaves(run: &Timeline<'_>, sign: fn(Node) -> Sign) -> bool {
    let leaves = |node| power_losses(run, node).next().is_some() && run.saw(|seen| seen.has(sign(node)));
    run.plan.segment_bytes > 0 && Node::SPUS.into_iter().any(leaves)
}
