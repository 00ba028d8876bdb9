// Requests of operators and of their tools.
package main

import (
	"context"
	"flag"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	question = flag.String("question", "", "the subject of `ask`")
	topics   = flag.Int("topics", 1, "")
	groups   = flag.Int("groups", 1, "")
	atMs     = flag.Int64("at-ms", 0, "the time to search for")
)

func value[T any](found T, err error) T {
	must(err)
	return found
}

// Connects before any clock starts.
func admin() *kadm.Client {
	c := client(kgo.RequestTimeoutOverhead(time.Minute))
	must(c.Ping(ctx))
	return kadm.NewClient(c)
}

// The sum of the end offsets of the topic.
func ends() result {
	listed, sum := value(admin().ListEndOffsets(ctx, *topic)), int64(0)
	must(listed.Error())
	listed.Each(func(end kadm.ListedOffset) { sum += end.Offset })
	return result{"records": sum}
}

// Finds the first record of each partition from -at-ms on, and returns the earliest of their times.
func search() result {
	c, start, first := admin(), time.Now(), int64(math.MaxInt64)
	listed := value(c.ListOffsetsAfterMilli(ctx, *atMs, *topic))
	must(listed.Error())
	listed.Each(func(found kadm.ListedOffset) {
		if found.Timestamp >= 0 {
			first = min(first, found.Timestamp)
		}
	})
	return result{"seconds": time.Since(start).Seconds(), "found_ms": first}
}

// Turns compaction on, and waits until only the last record of each key is left. The topic has one partition,
// into which `produce` has written -count records with -keys keys.
func compact() result {
	c, writer, start := admin(), client(), time.Now()
	var changes []kadm.AlterConfig
	for name, setting := range map[string]string{"cleanup.policy": "compact", "max.compaction.lag.ms": "1", "min.cleanable.dirty.ratio": "0"} {
		changes = append(changes, kadm.AlterConfig{Name: name, Value: &setting})
	}
	must(value(c.AlterTopicConfigs(ctx, changes, *topic))[0].Err)
	// The record of `create` has offset 0. It has no key, so servers may keep it or not.
	oldestKept, sealedAt := 1+*count-int64(*keys), time.Time{}
	behindFirst := kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{*topic: {0: kgo.NewOffset().At(1)}})
	until("the cleaning", 20*time.Millisecond, func() bool {
		// Kafka cleans no segment until a further record has sealed it.
		if time.Since(sealedAt) > 200*time.Millisecond {
			must(writer.ProduceSync(ctx, &kgo.Record{Key: []byte("seal"), Value: []byte("x")}).FirstErr())
			sealedAt = time.Now()
		}
		reader := client(behindFirst, kgo.FetchMaxPartitionBytes(64<<10))
		defer reader.Close()
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		fetches := reader.PollRecords(limited, 1)
		must(fetches.Err())
		return fetches.Records()[0].Offset >= oldestKept
	})
	took, reader, kept := time.Since(start).Seconds(), client(behindFirst), 0
	until("the reading", 0, func() bool {
		fetches, isAtEnd := reader.PollFetches(ctx), false
		must(fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) {
			if r.Offset > *count {
				isAtEnd = true
			} else if string(r.Key) == string(key(int(r.Offset-1)%*keys)) {
				kept++
			}
		})
		return isAtEnd
	})
	return result{"seconds": took, "records": kept}
}

// Creates "topic-0" with -partitions, and further topics of 10 partitions. Each partition takes a record.
// "group-0" commits in all partitions of "topic-0", and so on.
func populate() result {
	c, writer := admin(), client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(250*time.Millisecond), kgo.UnknownTopicRetries(-1))
	offsets := make([]kadm.Offsets, *topics)
	var records []*kgo.Record
	for number := range *topics {
		name, count := fmt.Sprint("topic-", number), int32(10)
		if number == 0 {
			count = int32(*partitions)
		}
		value(c.CreateTopic(ctx, count, 1, nil, name))
		for partition := range count {
			records = append(records, &kgo.Record{Topic: name, Partition: partition, Value: []byte("x")})
			offsets[number].AddOffset(name, partition, 0, -1)
		}
	}
	must(writer.ProduceSync(ctx, records...).FirstErr())
	for number := range *groups {
		must(c.CommitAllOffsets(ctx, fmt.Sprint("group-", number), offsets[number]))
	}
	return result{}
}

// Times one question, and returns the number of things in the answer.
func ask() result {
	c := admin()
	questions := map[string]func() int{
		"topics": func() (found int) {
			for name := range value(c.ListTopics(ctx)) {
				if strings.HasPrefix(name, "topic-") {
					found++
				}
			}
			return found
		},
		"topic":  func() int { return len(value(c.ListTopics(ctx, *topic))[*topic].Partitions) },
		"groups": func() int { return len(value(c.ListGroups(ctx))) },
		"lag":    func() int { return int(value(c.Lag(ctx, *group))[*group].Lag.Total()) },
		"disk": func() (found int) {
			value(c.DescribeAllLogDirs(ctx, nil)).Each(func(dir kadm.DescribedLogDir) { found += len(dir.Topics[*topic]) })
			return found
		},
	}
	start := time.Now()
	found := questions[*question]()
	return result{"seconds": time.Since(start).Seconds(), "found": found}
}
