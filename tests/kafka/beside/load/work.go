package main

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Accepts all records in the share group with the name of the topic. The clock starts with the first record.
func work() result {
	var got atomic.Int64
	var ended sync.WaitGroup
	start := sync.OnceValue(time.Now)
	limited, cancel := context.WithTimeout(ctx, 150*time.Second)
	defer cancel()
	for range *workers {
		ended.Go(func() {
			c := client(kgo.ShareGroup(*topic), kgo.ConsumeTopics(*topic), kgo.FetchMaxWait(100*time.Millisecond))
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
	return moved(*count, int(*count)**size, start())
}
