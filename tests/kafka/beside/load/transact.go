package main

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Each producer commits transactions of -count records for -seconds. Then a consumer must find them as committed.
func transact() result {
	pool, committed := values(), atomic.Int64{}
	commit := func(c *kgo.Client) {
		must(c.BeginTransaction())
		records := make([]*kgo.Record, *count)
		for i := range records {
			records[i] = &kgo.Record{Value: pool[i%len(pool)]}
		}
		must(c.ProduceSync(ctx, records...).FirstErr())
		must(c.EndTransaction(ctx, kgo.TryCommit))
		committed.Add(1)
	}
	producers := make([]*kgo.Client, *clients)
	for i := range producers {
		producers[i] = client(kgo.TransactionalID(fmt.Sprint(*topic, "-", i)), kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
		// The first transaction finds the coordinator, and is not timed.
		commit(producers[i])
	}
	var ended sync.WaitGroup
	start := time.Now()
	for _, c := range producers {
		ended.Go(func() {
			for time.Since(start).Seconds() < *seconds {
				commit(c)
			}
		})
	}
	ended.Wait()
	took := time.Since(start).Seconds()
	// `create` has written one record to each partition.
	written := committed.Load()**count + int64(*partitions)
	found := read(client(kgo.ConsumeTopics(*topic), kgo.FetchIsolationLevel(kgo.ReadCommitted())), written, start)
	return result{"commits": committed.Load() - int64(*clients), "seconds": took, "written": written, "records": found["records"]}
}
