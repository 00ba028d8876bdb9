// The readers for Go.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	ctx, servers, limit, topics := context.Background(), os.Args[2], must(strconv.Atoi(os.Args[3])), os.Args[4:]
	if os.Args[1] == "kafka-go" {
		group := fmt.Sprint("kafka-go-", limit)
		writer := kafka.Writer{Addr: kafka.TCP(servers), Topic: "written", RequiredAcks: kafka.RequireAll}
		must(0, writer.WriteMessages(ctx, kafka.Message{Value: []byte(group)}))
		reader := kafka.NewReader(kafka.ReaderConfig{
			Brokers: []string{servers}, GroupID: group, GroupTopics: topics, MaxBytes: limit, MaxWait: time.Second,
		})
		for {
			fmt.Printf("%s\n", must(reader.ReadMessage(ctx)).Value)
		}
	}
	client := must(kgo.NewClient(kgo.SeedBrokers(servers), kgo.ConsumeTopics(topics...),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxPartitionBytes(int32(limit))))
	for {
		client.PollFetches(ctx).EachRecord(func(record *kgo.Record) { fmt.Printf("%s\n", record.Value) })
	}
}
