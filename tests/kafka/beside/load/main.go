// The same Kafka client for every server: load MODE [flags]. Prints one JSON object.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	seeds      = flag.String("seeds", "", "")
	topic      = flag.String("topic", "t", "")
	partitions = flag.Int("partitions", 1, "")
	replicas   = flag.Int("replicas", 1, "")
	size       = flag.Int("size", 1024, "bytes of a value")
	batch      = flag.Int("batch", 1000000, "bytes of a batch")
	codec      = flag.String("codec", "none", "")
	keyed      = flag.Bool("keyed", false, "")
	keys       = flag.Int("keys", 1<<30, "number of different keys")
	firstMs    = flag.Int64("first-ms", 0, "time of the first record; each further one is a millisecond later")
	seconds    = flag.Float64("seconds", 3, "")
	rate       = flag.Int("rate", 5000, "records a second")
	count      = flag.Int64("count", 0, "records to write or to read")
	clients    = flag.Int("clients", 1, "members of a group, or transactional producers")
	group      = flag.String("group", "g", "")
	settings   = flag.String("set", "", "topic settings, K=V,K=V")
	certs      = flag.String("certs", "", "folder with ca.pem, admin.pem and admin-key.pem; turns TLS on")
	ctx        = context.Background()
)

type result map[string]any

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func until(what string, pause time.Duration, holds func() bool) {
	for start := time.Now(); !holds(); time.Sleep(pause) {
		if time.Since(start) > 90*time.Second {
			must(fmt.Errorf("%s does not end", what))
		}
	}
}

func client(more ...kgo.Opt) *kgo.Client {
	codecs := map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "lz4": kgo.Lz4Compression()}
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(*seeds, ",")...), kgo.DefaultProduceTopic(*topic), kgo.DisableClientMetrics(),
		kgo.ProducerBatchCompression(codecs[*codec]), kgo.ProducerBatchMaxBytes(int32(*batch)), kgo.MaxBufferedRecords(32 << 20 / *size)}
	if *certs != "" {
		pem, err := os.ReadFile(*certs + "/ca.pem")
		must(err)
		own, err := tls.LoadX509KeyPair(*certs+"/admin.pem", *certs+"/admin-key.pem")
		must(err)
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(pem)
		options = append(options, kgo.DialTLSConfig(&tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}}))
	}
	c, err := kgo.NewClient(append(options, more...)...)
	must(err)
	return c
}

// Values look like JSON events, so that codecs find something to do.
func values() [][]byte {
	random, all := rand.New(rand.NewSource(1)), make([][]byte, 4096)
	for i := range all {
		for len(all[i]) < *size {
			all[i] = fmt.Appendf(all[i], `{"user":%d,"page":"/item/%x","state":"ok"}`, random.Intn(1e6), random.Intn(1e9))
		}
		all[i] = all[i][:*size]
	}
	return all
}

func percentiles(times []time.Duration, into result) result {
	slices.Sort(times)
	for name, share := range map[string]float64{"p50_us": .5, "p99_us": .99, "max_us": 1} {
		into[name] = times[int(share*float64(len(times)-1))].Microseconds()
	}
	return into
}

func moved(records int64, bytes int, start time.Time) result {
	return result{"records": records, "bytes": bytes, "seconds": time.Since(start).Seconds()}
}

// Creates the topic, and returns when every partition has taken a record.
func create() result {
	c, start, configs := client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(50*time.Millisecond), kgo.UnknownTopicRetries(-1)), time.Now(), map[string]*string{}
	for _, pair := range strings.Split(*settings, ",") {
		if name, value, ok := strings.Cut(pair, "="); ok {
			configs[name] = &value
		}
	}
	_, err := kadm.NewClient(c).CreateTopic(ctx, int32(*partitions), int16(*replicas), configs, *topic)
	must(err)
	var first []*kgo.Record
	for p := range *partitions {
		first = append(first, &kgo.Record{Partition: int32(p), Value: []byte("x")})
	}
	limited, cancel := context.WithTimeout(ctx, 90*time.Second)
	defer cancel()
	must(c.ProduceSync(limited, first...).FirstErr())
	return result{"seconds": time.Since(start).Seconds()}
}

func key(number int) []byte {
	return fmt.Appendf(nil, "key-%08d", number)
}

// Ends after -count records or after -seconds, whichever comes first.
func produce() result {
	c, pool := client(kgo.ProducerLinger(5*time.Millisecond)), values()
	_, _, err := c.ProducerID(ctx)
	must(err)
	start, sent := time.Now(), 0
	for sent < int(*count) && (sent%256 != 0 || time.Since(start).Seconds() < *seconds) {
		record := &kgo.Record{Value: pool[sent%len(pool)]}
		if *keyed {
			record.Key = key(sent % *keys)
		}
		if *firstMs > 0 {
			record.Timestamp = time.UnixMilli(*firstMs + int64(sent))
		}
		c.Produce(ctx, record, func(_ *kgo.Record, err error) { must(err) })
		sent++
	}
	must(c.Flush(ctx))
	return moved(int64(sent), sent**size, start)
}

func consume() result {
	return read(client(kgo.ConsumeTopics(*topic), kgo.FetchMaxWait(500*time.Millisecond)), *count, time.Now())
}

func read(c *kgo.Client, count int64, start time.Time) result {
	got, bytes := int64(0), 0
	limited, cancel := context.WithTimeout(ctx, 60*time.Second)
	defer cancel()
	for got < count {
		fetches := c.PollFetches(limited)
		must(fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) { got++; bytes += len(r.Value) })
	}
	return moved(got, bytes, start)
}

// From the call of a producer to the poll of a consumer, at a fixed rate.
func latency() result {
	producer := client(kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	consumer := client(kgo.ConsumeTopics(*topic), kgo.FetchMaxWait(500*time.Millisecond))
	start, total, times := time.Now(), int(*seconds*float64(*rate)), []time.Duration{}
	limited, cancel := context.WithTimeout(ctx, 60*time.Second)
	defer cancel()
	go func() {
		for i := range total {
			time.Sleep(time.Until(start.Add(time.Second + time.Duration(i)*time.Second/time.Duration(*rate))))
			value := make([]byte, *size)
			binary.BigEndian.PutUint64(value, uint64(time.Since(start)))
			producer.Produce(ctx, &kgo.Record{Value: value}, func(_ *kgo.Record, err error) { must(err) })
		}
	}()
	for len(times) < total {
		fetches := consumer.PollFetches(limited)
		must(fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) {
			if len(r.Value) >= 8 {
				times = append(times, time.Since(start)-time.Duration(binary.BigEndian.Uint64(r.Value)))
			}
		})
	}
	return percentiles(times[total/5:], result{"records": len(times), "seconds": *seconds})
}

// Writes and reads numbered records while another program fills the disks.
func drill() result {
	producer := client(kgo.RecordPartitioner(kgo.RoundRobinPartitioner()), kgo.MetadataMinAge(250*time.Millisecond))
	consumer := client(kgo.ConsumeTopics(*topic), kgo.FetchMaxWait(500*time.Millisecond), kgo.MetadataMinAge(250*time.Millisecond))
	start, total := time.Now(), int(*seconds*float64(*rate))
	var lock sync.Mutex
	var failed atomic.Int64
	acked, read := map[uint64]bool{}, map[uint64]int{}
	limited, cancel := context.WithTimeout(ctx, time.Duration(*seconds+8)*time.Second)
	defer cancel()
	go func() {
		for i := range total {
			time.Sleep(time.Until(start.Add(time.Duration(i) * time.Second / time.Duration(*rate))))
			value := make([]byte, *size)
			binary.BigEndian.PutUint64(value, uint64(i))
			producer.TryProduce(ctx, &kgo.Record{Value: value}, func(_ *kgo.Record, err error) {
				lock.Lock()
				defer lock.Unlock()
				if err != nil {
					failed.Add(1)
					return
				}
				acked[uint64(i)] = true
			})
		}
	}()
	for limited.Err() == nil {
		consumer.PollFetches(limited).EachRecord(func(r *kgo.Record) {
			if len(r.Value) >= 8 {
				read[binary.BigEndian.Uint64(r.Value)]++
			}
		})
	}
	lock.Lock()
	unread, doubled := 0, 0
	for number := range acked {
		if read[number] == 0 {
			unread++
		} else if read[number] > 1 {
			doubled++
		}
	}
	return result{"sent": total, "acked": len(acked), "failed": failed.Load(), "acked_unread": unread, "doubled": doubled}
}

func remove() result {
	_, err := kadm.NewClient(client()).DeleteTopic(ctx, *topic)
	must(err)
	return result{}
}

func main() {
	must(flag.CommandLine.Parse(os.Args[2:]))
	modes := map[string]func() result{
		"create": create, "delete": remove, "produce": produce, "consume": consume, "latency": latency, "drill": drill,
		"step": step, "fill": fill,
		"group-read": groupRead, "group-join": groupJoin, "work": work, "transact": transact, "compact": compact,
		"ends": ends, "search": search, "populate": populate, "ask": ask,
	}
	must(json.NewEncoder(os.Stdout).Encode(modes[os.Args[1]]()))
}
