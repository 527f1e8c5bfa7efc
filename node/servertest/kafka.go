package servertest

import (
	"context"
	"crypto/rand"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// KafkaPartitions is the number of partitions of a topic that KafkaTopic makes. librdkafka's mock cluster makes no other.
const KafkaPartitions = 4

// KafkaFake starts franz-go's kfake as one broker. Its topics, records and committed offsets survive a kill.
// With the arguments "-password", P it requires SASL of the user weir.
func KafkaFake(t T, args ...string) *Server {
	t.Helper()
	s := newServer(t)
	path := filepath.Join(s.Dir, "kfake")
	if out, err := exec.Command("go", "run", "-exec", "cp", "weir/node/servertest/kfake", path).CombinedOutput(); err != nil { // Only go run caches what it links.
		t.Fatal("build kfake: ", err, ": ", string(out))
	}
	_, port, _ := net.SplitHostPort(s.Addr)
	s.argv = append([]string{path, "-port", port}, args...)
	s.ready = s.listens
	s.Start()
	return s
}

// mockAddr finds the address in what librdkafka logs when it starts its mock cluster.
var mockAddr = regexp.MustCompile(`replaced with (127\.0\.0\.1:\d+)\n`)

// KafkaMock starts librdkafka's mock cluster, inside kcat, as one broker. It can be frozen, but a kill loses its data and
// its address. It makes every topic that a client asks for, and keeps only the last 5 MiB of a partition.
func KafkaMock(t T) *Server {
	t.Helper()
	path := installed(t, "kcat")
	s := newServer(t)
	r, w, err := os.Pipe() // The cluster lives while kcat waits for input.
	must(t, err)
	t.Cleanup(func() { _, _ = r.Close(), w.Close() })
	s.stdin = r
	s.argv = []string{path, "-P", "-t", "idle", "-b", s.Addr, "-X", "test.mock.num.brokers=1"}
	s.ready = func() bool {
		log, _ := os.ReadFile(filepath.Join(s.Dir, "log")) // Start has made it.
		found := mockAddr.FindAllSubmatch(log, -1)
		if found == nil {
			return false
		}
		s.Addr = string(found[len(found)-1][1])
		return s.listens()
	}
	s.Start()
	return s
}

// Subtests is a T that has subtests, as *testing.T does.
type Subtests[S any] interface {
	T
	Run(name string, test func(S)) bool
}

// EachKafka runs a test against kfake, against librdkafka's mock cluster, and against the real brokers that WEIR_TEST_KAFKA
// lists with commas, if it is set. The subtests are named kfake, librdkafka and real.
func EachKafka[S Subtests[S]](t S, test func(t S, brokers []string)) {
	t.Run("kfake", func(t S) { test(t, []string{KafkaFake(t).Addr}) })
	t.Run("librdkafka", func(t S) { test(t, []string{KafkaMock(t).Addr}) })
	if brokers := RealKafka(); brokers != nil {
		t.Run("real", func(t S) { test(t, brokers) })
	}
}

// RealKafka returns the brokers that WEIR_TEST_KAFKA lists, or nil.
func RealKafka() []string {
	if list := os.Getenv("WEIR_TEST_KAFKA"); list != "" {
		return strings.Split(list, ",")
	}
	return nil
}

// KafkaClient is a client of its own for a test.
func KafkaClient(t T, brokers []string, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.ApiVersions.Int16(), 2) // The mock cluster of librdkafka 2.0 garbles its refusal of later versions.
	versions.SetMaxKeyVersion(kmsg.ListOffsets.Int16(), 3) // It also garbles later answers for several partitions.
	c, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(brokers...), kgo.MaxVersions(versions)}, options...)...)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

// KafkaTopic makes a topic with a new name, which it returns. The options are those of the client that makes it.
func KafkaTopic(t T, brokers []string, options ...kgo.Opt) string {
	t.Helper()
	name := "weir-test-" + rand.Text()[:10]
	KafkaTopicNamed(t, brokers, name, options...)
	return name
}

// KafkaTopicNamed makes a topic of KafkaPartitions partitions.
func KafkaTopicNamed(t T, brokers []string, name string, options ...kgo.Opt) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	c := KafkaClient(t, brokers, options...)
	versions, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, c)
	must(t, err)
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: KafkaPartitions, ReplicationFactor: -1}}
	for _, key := range versions.ApiKeys {
		if key.ApiKey != create.Key() {
			continue // The mock cluster lacks the request, and makes a topic when it is first used.
		}
		res, err := create.RequestWith(ctx, c)
		if err == nil {
			err = kerr.ErrorForCode(res.Topics[0].ErrorCode)
		}
		if err != nil {
			t.Fatal("create topic: ", err)
		}
	}
}
