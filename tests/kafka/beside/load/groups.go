// Consumer groups and share groups.
package main

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// One member joins, reads the topic, and commits.
func groupRead() result {
	start := time.Now()
	c := client(kgo.ConsumerGroup(*group), kgo.ConsumeTopics(*topic), kgo.FetchMaxWait(500*time.Millisecond))
	defer c.Close()
	found := read(c, *count, start)
	must(c.CommitUncommittedOffsets(ctx))
	found["seconds"] = time.Since(start).Seconds()
	return found
}

// From the start of all members until each has partitions, and all partitions have a member.
func groupJoin() result {
	start, owned := time.Now(), make([]atomic.Int64, *clients)
	for member := range owned {
		change := func(sign int64) func(context.Context, *kgo.Client, map[string][]int32) {
			return func(_ context.Context, _ *kgo.Client, changed map[string][]int32) {
				owned[member].Add(sign * int64(len(changed[*topic])))
			}
		}
		// A member learns of a rebalance with its next heartbeat. The default of 3 s would hide the servers.
		c := client(kgo.ConsumerGroup(*group), kgo.ConsumeTopics(*topic), kgo.HeartbeatInterval(50*time.Millisecond),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.OnPartitionsAssigned(change(1)), kgo.OnPartitionsRevoked(change(-1)))
		defer c.LeaveGroup()
	}
	until("the rebalance", time.Millisecond, func() bool {
		total := int64(0)
		for member := range owned {
			if owned[member].Load() == 0 {
				return false
			}
			total += owned[member].Load()
		}
		return total == int64(*partitions)
	})
	return result{"seconds": time.Since(start).Seconds()}
}

// Accepts all records in a share group. The clock starts with the first record.
func work() result {
	var got atomic.Int64
	var ended sync.WaitGroup
	start := sync.OnceValue(time.Now)
	limited, cancel := context.WithTimeout(ctx, 150*time.Second)
	defer cancel()
	for range *clients {
		ended.Go(func() {
			c := client(kgo.ShareGroup(*group), kgo.ConsumeTopics(*topic), kgo.FetchMaxWait(100*time.Millisecond))
			for got.Load() < *count {
				fetches := c.PollFetches(limited)
				if got.Load() < *count {
					must(fetches.Err())
				}
				fetches.EachRecord(func(r *kgo.Record) { r.Ack(kgo.AckAccept) })
				got.Add(int64(fetches.NumRecords()))
				start()
			}
			cancel()
		})
	}
	ended.Wait()
	return moved(got.Load(), int(got.Load())**size, start())
}
